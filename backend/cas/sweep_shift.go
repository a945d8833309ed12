package cas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

const (
	// A shift saves its progress after pauses that double, so that a process which exits without
	// Close loses at most half of it. Others take over if a save is late by saveSlack.
	firstSave, longestSave = 100 * time.Millisecond, 3200 * time.Millisecond
	saveSlack              = 2 * time.Second
	maxSaveTries           = 32

	// lastSave is the part of closeGrace that is kept for saving. A read says little about that
	// time, since a write may wait for a disk.
	lastSave = closeGrace / 4

	minWidth, maxWidth = 8, 1024

	gatherFor = 100 * time.Millisecond // the limit for filling a round of Deletes
	slowRound = 250 * time.Millisecond // beyond two round trips: the round delays the requests of locks
)

var errRelieved = errors.New("another client has taken over the sweep")

// shift is one client's part of a pass.
type shift struct {
	*Backend
	roundTrip time.Duration
	overdue   bool // the pass began more than Retain before the shift

	stale   string        // a version that the control record no longer has
	tested  chan struct{} // closed when a Delete of that version has returned
	testErr error

	progress sync.Mutex // guards pass, which one goroutine advances and another saves
	pass     pass

	unused    map[string]string // the versions of the records for the next round
	gathering time.Time         // when the first of them was found
	resumed   string            // the cursor with which the shift began
	scanned   string            // the cursor after the last whole page
	widenAt   time.Time
	skipped   error // of the first record that could not be read or deleted
}

// claimShift begins a pass, or takes over an incomplete one. It returns nil if neither is due.
func (b *Backend) claimShift(ctx context.Context) (*shift, error) {
	c := b.call("sweep", controlKey)
	s, err := c.read(ctx)
	if err != nil || s.earliest.IsZero() {
		return nil, err
	}
	if left := s.untilShift(); left > 0 {
		b.delaySweep(left)
		return nil, nil
	}
	if s.version == "" {
		s.skipPass(b.opts.Retain)
		return nil, ignoreConflict(c.write(ctx, s))
	}
	p, ok := s.pass()
	if ok && !p.complete() {
		p.width = min(2*p.width, maxWidth) // the last shift was too short for its width
	} else {
		p = pass{began: s.earliest, width: minWidth}
	}
	p.shift, p.until = newStamp(), s.latest.Add(firstSave+saveSlack)
	sh := &shift{Backend: b, roundTrip: time.Since(s.asked), stale: s.version, pass: p, resumed: p.cursor, scanned: p.cursor, unused: map[string]string{}}
	sh.overdue = s.age(p) > b.opts.Retain
	s.setPass(p, b.opts.Retain)
	if err = c.write(ctx, s); errors.Is(err, ErrConflict) { // perhaps only with a self-test
		b.delaySweep(saveSlack)
	}
	if err != nil {
		return nil, ignoreConflict(err)
	}
	return sh, nil
}

// run works on the pass and saves the progress, until the pass is complete or the backend closes.
func (sh *shift) run(ctx context.Context, closing <-chan time.Time) error {
	work, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- sh.sweep(work) }()
	for pause := firstSave; ; {
		select {
		case end := <-closing:
			defer time.AfterFunc(time.Until(end)-lastSave, stop).Stop()
		case <-time.After(pause):
			pause = min(2*pause, longestSave)
			// After any other error the next save may succeed, and two sweeps at once do no harm.
			if sh.save(ctx, func(s *state) time.Time { return s.latest.Add(pause + saveSlack) }) == errRelieved {
				stop()
			}
		case err := <-done:
			return sh.end(ctx, err, work.Err() != nil)
		}
	}
}

// end saves how the shift has ended, and returns the error to report.
func (sh *shift) end(ctx context.Context, err error, stopped bool) error {
	// An error that won't pass completes the pass, so it is met only once in each Retain.
	until := func(*state) time.Time { return time.Time{} }
	switch {
	case err != nil && stopped && !errors.Is(err, ErrUnsafe):
		err, until = nil, func(s *state) time.Time { return s.earliest }
	case isUnavailable(ctx, err):
		sh.pass.width /= 4 // the next shift doubles it
		// The cursor may be the cause, as after a restore from a backup.
		if sh.scanned == sh.resumed && sh.overdue {
			sh.pass.cursor = ""
		}
		until = func(s *state) time.Time { return s.latest.Add(min(saveSlack+s.age(sh.pass)/2, sh.opts.Retain)) }
	}
	saveErr := sh.save(ctx, until)
	if saveErr == errRelieved {
		saveErr = nil
	}
	return cmp.Or(err, sh.skipped, ignoreConflict(saveErr))
}

// save stores the progress, with the time until which no other shift begins.
func (sh *shift) save(ctx context.Context, until func(*state) time.Time) error {
	c := sh.call("sweep", controlKey)
	for range maxSaveTries {
		s, err := c.read(ctx)
		if err != nil {
			return err
		}
		sh.progress.Lock()
		p := sh.pass
		sh.progress.Unlock()
		if stored, _ := s.pass(); stored.shift != p.shift {
			sh.delaySweep(s.untilShift())
			return errRelieved
		}
		p.until = until(s)
		s.setPass(p, sh.opts.Retain)
		if err = c.write(ctx, s); err == nil {
			sh.delaySweep(s.untilShift())
		}
		if !errors.Is(err, ErrConflict) { // each new client's self-test writes the record
			return err
		}
	}
	return ErrConflict
}

// sweep removes the records from the cursor on that were unused for Options.Retain.
func (sh *shift) sweep(ctx context.Context) error {
	// A Delete that ignores its condition could free a lock that was just taken. The test runs
	// beside the first read, since a short-lived process has time for only a few round trips.
	sh.tested = make(chan struct{})
	go func() {
		defer close(sh.tested)
		var deleted int
		if deleted, sh.testErr = sh.remove(ctx, map[string]string{controlKey: sh.stale}); deleted > 0 {
			sh.testErr = fmt.Errorf("%w: it deleted a record by a version that was out of date, so no records are removed", ErrUnsafe)
		}
	}()

	sh.widenAt = time.Now().Add(sh.opts.Retain / 16)
	err := sh.scan(ctx, PageQuery{Cursor: sh.scanned}, func(key string, e Entry) error {
		sh.consider(key, e)
		return sh.advance(ctx)
	}, func(next string) error {
		if len(next) <= MaxCursor {
			sh.scanned = next
		}
		return sh.advance(ctx)
	})
	return cmp.Or(sh.round(ctx), err) // a Scan may end with the error of one record
}

// consider adds a record to the next round if it is unused.
func (sh *shift) consider(key string, e Entry) {
	r, err := parse(e.Data)
	if err != nil {
		sh.skipped = cmp.Or(sh.skipped, inRecord(key, err))
		return
	}
	if last, known := r.lastUse(); known && !e.Earliest.IsZero() && last < e.Earliest.Add(-sh.opts.Retain).UnixMicro() {
		if len(sh.unused) == 0 {
			sh.gathering = time.Now()
		}
		sh.unused[key] = e.Version
	}
}

// advance sends a round if one is ready, and moves the cursor past what is done.
func (sh *shift) advance(ctx context.Context) error {
	width := sh.pass.width
	if _, batches := sh.store.(BatchDeleter); batches {
		width = maxWidth
	}
	if n := len(sh.unused); n >= width || n > 0 && time.Since(sh.gathering) >= gatherFor {
		if err := sh.round(ctx); err != nil {
			return err
		}
	}
	if len(sh.unused) == 0 {
		sh.progress.Lock()
		defer sh.progress.Unlock()
		sh.pass.cursor = sh.scanned
	}
	return ctx.Err()
}

// round deletes the gathered records. Rounds widen for as long as the pass lasts, so its length
// grows only with the logarithm of the number of records, and narrow when the store is slow.
func (sh *shift) round(ctx context.Context) error {
	if <-sh.tested; sh.testErr != nil || len(sh.unused) == 0 {
		return sh.testErr
	}
	began, unused := time.Now(), sh.unused
	sh.unused = make(map[string]string, len(unused))
	_, err := sh.remove(ctx, unused)
	if err != nil && (ctx.Err() != nil || isUnavailable(ctx, err)) {
		return err
	}
	// The test has shown that the client may delete, so a refusal concerns only some records.
	sh.skipped = cmp.Or(sh.skipped, err)
	sh.progress.Lock()
	defer sh.progress.Unlock()
	switch now := time.Now(); {
	case now.Sub(began) > 2*sh.roundTrip+slowRound:
		sh.pass.width = max(sh.pass.width/2, minWidth)
	case len(unused) >= sh.pass.width && now.After(sh.widenAt):
		sh.pass.width, sh.widenAt = min(2*sh.pass.width, maxWidth), now.Add(sh.opts.Retain/16)
	}
	return nil
}

// remove deletes records by their versions, all at once.
func (b *Backend) remove(ctx context.Context, versions map[string]string) (deleted int, err error) {
	if batcher, ok := b.store.(BatchDeleter); ok {
		err = b.request(ctx, func(ctx context.Context) (err error) {
			deleted, err = batcher.DeleteBatch(ctx, versions)
			return err
		})
		return deleted, err
	}
	results := make(chan error, len(versions))
	for key, version := range versions {
		go func() {
			results <- b.request(ctx, func(ctx context.Context) error { return b.store.(Deleter).Delete(ctx, key, version) })
		}()
	}
	for range len(versions) {
		result := <-results
		if result == nil {
			deleted++
		}
		err = cmp.Or(err, ignoreConflict(result))
	}
	return deleted, err
}

// isUnavailable reports whether an error of the store is likely to pass by itself.
func isUnavailable(ctx context.Context, err error) bool {
	return errors.Is(backend.WrapError(ctx, "", "", "", err), backend.ErrUnavailable)
}
