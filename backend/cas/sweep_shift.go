package cas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// A shift saves its progress at intervals that double, so that a process which exits without
	// Close loses at most half of its progress. Other clients take over if a save is late by
	// saveSlack.
	firstSaveInterval, maxSaveInterval = 100 * time.Millisecond, 3200 * time.Millisecond
	saveSlack                          = 2 * time.Second
	maxSaveTries                       = 32

	// finalSaveTime is the part of sweepCloseTimeout that is reserved for saving the sweep's
	// progress. It is fixed rather than estimated from the duration of a read, since a write may
	// also have to wait for a disk.
	finalSaveTime = sweepCloseTimeout / 4

	minRoundWidth, maxRoundWidth = 8, 1024

	// maxGatherTime limits the time for collecting the records of one round of Deletes.
	maxGatherTime = 100 * time.Millisecond

	// slowRoundMargin defines a slow round of Deletes. If a round takes longer than two round trips
	// plus this margin, the sweep assumes that it is delaying lock requests.
	slowRoundMargin = 250 * time.Millisecond
)

var errTakenOver = fmt.Errorf("%w: another client has taken over the sweep", ErrConflict)

// sweepShift is one client's part of a sweep pass, which scans all records and deletes the unused
// ones.
type sweepShift struct {
	*Backend
	roundTrip time.Duration

	// overdue is true if the scan had been unfinished for longer than Options.Retain when this
	// client took it over.
	overdue bool

	staleVersion string         // a version that the control record no longer has
	deleteTest   errgroup.Group // runs testDelete

	// passMu guards pass, which one goroutine advances and another saves.
	passMu sync.Mutex

	pass sweepPass

	unused            map[string]string // the versions of the records for the next round
	gatheringSince    time.Time         // when the first record in unused was found
	startCursor       string
	scannedCursor     string // the cursor after the last whole page
	nextWidthIncrease time.Time

	// firstSkipErr is the error of the first record that could not be read or deleted.
	firstSkipErr error
}

// claimShift makes this client the sweeper: it begins a scan of all records, or takes over an
// incomplete scan. It returns nil if neither is due.
func (b *Backend) claimShift(ctx context.Context) (*sweepShift, error) {
	c := b.newCall("sweep", controlKey)
	s, err := c.read(ctx)
	if err != nil || !s.hasClock() {
		return nil, err
	}
	ctl := controlRecord{&s.draft}
	if left := ctl.timeUntilNextShift(); left > 0 {
		b.sweeps.delay(left)
		return nil, nil
	}
	if !s.exists() {
		ctl.skipPass(b.opts.Retain)
		return nil, ignoreConflict(c.write(ctx, s))
	}
	p, ok := ctl.pass()
	if ok && !p.complete() {
		// The previous client did not finish the pass, so send twice as many Deletes at once.
		p.width = min(2*p.width, maxRoundWidth)
	} else {
		p = sweepPass{began: s.earliest.UnixMicro(), width: minRoundWidth}
	}
	p.shiftID = newStamp()
	p.reservedUntil = s.latest.Add(firstSaveInterval + saveSlack).UnixMicro()
	sh := &sweepShift{
		Backend:       b,
		roundTrip:     time.Since(s.askedAt),
		overdue:       ctl.age(p) > b.opts.Retain,
		staleVersion:  s.version, // the write below makes this version stale
		pass:          p,
		unused:        map[string]string{},
		startCursor:   p.cursor,
		scannedCursor: p.cursor,
	}
	ctl.setPass(p, b.opts.Retain)
	err = c.write(ctx, s)
	// The conflicting write may have come from another client's self-test rather than from a sweep,
	// so try again soon.
	if errors.Is(err, ErrConflict) {
		b.sweeps.delay(saveSlack)
	}
	if err != nil {
		return nil, ignoreConflict(err)
	}
	return sh, nil
}

// run works on the pass and saves the progress, until the pass is complete or the backend closes.
func (sh *sweepShift) run(ctx context.Context) error {
	work, stop := context.WithCancel(sh.sweeps.scanning)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- sh.sweep(work) }()
	pause := firstSaveInterval
	for {
		select {
		case <-time.After(pause):
			pause = min(2*pause, maxSaveInterval)
			err := sh.save(ctx, func(c controlRecord) int64 { return c.latest.Add(pause + saveSlack).UnixMicro() })
			// Stop only if another client has taken over the sweep. After any other error, keep
			// going: the next save may succeed, and it does no harm if a second sweep starts
			// meanwhile.
			if err == errTakenOver {
				stop()
			}
		case err := <-done:
			return sh.end(ctx, err, work.Err() != nil)
		}
	}
}

// end saves the final progress of this client's shift, together with the time from which another
// client may continue the sweep. It returns the error to report.
func (sh *sweepShift) end(ctx context.Context, err error, stopped bool) error {
	// By default, mark the pass as complete. That also applies after a permanent error, so that the
	// error recurs only once per Options.Retain.
	until := func(controlRecord) int64 { return 0 }
	switch {
	case err != nil && stopped && !errors.Is(err, ErrUnsafe):
		// The shift was cut short, which is no error. Another client may go on at once.
		err = nil
		until = func(c controlRecord) int64 { return c.earliest.UnixMicro() }
	case isUnavailable(ctx, err):
		sh.pass.width /= 4 // in effect this halves the width, since the next shift doubles it
		// If an overdue pass has made no progress, restart the scan. The cursor itself may cause
		// the error, as after a restore from a backup.
		if sh.scannedCursor == sh.startCursor && sh.overdue {
			sh.pass.cursor = ""
		}
		until = func(c controlRecord) int64 {
			pause := saveSlack + c.age(sh.pass)/2 // grows for as long as the outage lasts
			return c.latest.Add(min(pause, sh.opts.Retain)).UnixMicro()
		}
	}
	saveErr := sh.save(ctx, until)
	return cmp.Or(err, sh.firstSkipErr, ignoreConflict(saveErr))
}

// save writes the progress of the sweep to the control record. The function until returns the
// value for sweepPass.reservedUntil.
func (sh *sweepShift) save(ctx context.Context, until func(controlRecord) int64) error {
	c := sh.newCall("sweep", controlKey)
	for range maxSaveTries {
		s, err := c.read(ctx)
		if err != nil {
			return err
		}
		sh.passMu.Lock()
		p := sh.pass
		sh.passMu.Unlock()
		ctl := controlRecord{&s.draft}
		if stored, _ := ctl.pass(); stored.shiftID != p.shiftID {
			sh.sweeps.delay(ctl.timeUntilNextShift())
			return errTakenOver
		}
		p.reservedUntil = until(ctl)
		ctl.setPass(p, sh.opts.Retain)
		err = c.write(ctx, s)
		if err == nil {
			sh.sweeps.delay(ctl.timeUntilNextShift())
		}
		// Retry after a conflict. It need not come from another sweep, since each new client's
		// self-test also writes the control record.
		if !errors.Is(err, ErrConflict) {
			return err
		}
	}
	return ErrConflict
}

// sweep scans from the cursor on, and removes the records that were unused for Options.Retain.
func (sh *sweepShift) sweep(ctx context.Context) error {
	// Run testDelete concurrently with the first read, since a short-lived process has time for
	// only a few round trips.
	sh.deleteTest.Go(func() error { return sh.testDelete(ctx) })

	sh.nextWidthIncrease = time.Now().Add(sh.opts.Retain / 16)
	visit := func(key string, e Entry) error {
		sh.scheduleDeleteIfUnused(key, e)
		return sh.advance(ctx)
	}
	betweenPages := func(next string) error {
		if len(next) <= MaxCursor {
			sh.scannedCursor = next
		}
		return sh.advance(ctx)
	}
	err := sh.scan(ctx, PageQuery{Cursor: sh.scannedCursor}, visit, betweenPages)
	// Delete the gathered records even after an error, which may concern only one record.
	return cmp.Or(sh.deleteRound(ctx), err)
}

// testDelete checks that the store refuses a Delete with a stale version. A Delete that ignores its
// condition could free a lock that was just taken.
func (sh *sweepShift) testDelete(ctx context.Context) error {
	deleted, err := sh.deleteRecords(ctx, map[string]string{controlKey: sh.staleVersion})
	if deleted > 0 {
		return fmt.Errorf("%w: it deleted a record by a version that was out of date, so no records are removed", ErrUnsafe)
	}
	return err
}

// scheduleDeleteIfUnused adds a record to the next round of Deletes if it has not been used for
// Options.Retain.
func (sh *sweepShift) scheduleDeleteIfUnused(key string, e Entry) {
	r, err := parseRecord(e.Data)
	if err != nil {
		sh.firstSkipErr = cmp.Or(sh.firstSkipErr, wrapWithKey(key, err))
		return
	}
	lastUse, known := r.lastUse()
	retainedSince := e.Earliest.Add(-sh.opts.Retain)
	if !known || e.Earliest.IsZero() || lastUse >= retainedSince.UnixMicro() {
		return
	}
	if len(sh.unused) == 0 {
		sh.gatheringSince = time.Now()
	}
	sh.unused[key] = e.Version
}

// advance deletes the gathered records if there are enough of them or they have waited long enough.
// It then moves the cursor past the records that are done.
func (sh *sweepShift) advance(ctx context.Context) error {
	width := sh.pass.width
	if _, batches := sh.store.(BatchDeleter); batches {
		width = maxRoundWidth
	}
	full := len(sh.unused) >= width
	due := len(sh.unused) > 0 && time.Since(sh.gatheringSince) >= maxGatherTime
	if full || due {
		if err := sh.deleteRound(ctx); err != nil {
			return err
		}
	}
	if len(sh.unused) == 0 {
		sh.passMu.Lock()
		defer sh.passMu.Unlock()
		sh.pass.cursor = sh.scannedCursor
	}
	return ctx.Err()
}

// deleteRound deletes the gathered records, and adjusts the width, which is the number of Deletes
// per round. The width keeps doubling during a pass, so the duration of a pass grows only with the
// logarithm of the number of records. A slow round halves the width.
func (sh *sweepShift) deleteRound(ctx context.Context) error {
	if err := sh.deleteTest.Wait(); err != nil || len(sh.unused) == 0 {
		return err
	}
	began := time.Now()
	unused := sh.unused
	sh.unused = make(map[string]string, len(unused))
	_, err := sh.deleteRecords(ctx, unused)
	if err != nil && (ctx.Err() != nil || isUnavailable(ctx, err)) {
		return err
	}
	// testDelete has shown that the client is allowed to delete. So this error concerns only some
	// records, and the sweep goes on.
	sh.firstSkipErr = cmp.Or(sh.firstSkipErr, err)
	sh.passMu.Lock()
	defer sh.passMu.Unlock()
	switch now := time.Now(); {
	case now.Sub(began) > 2*sh.roundTrip+slowRoundMargin:
		sh.pass.width = max(sh.pass.width/2, minRoundWidth)
	case len(unused) >= sh.pass.width && now.After(sh.nextWidthIncrease):
		sh.pass.width = min(2*sh.pass.width, maxRoundWidth)
		sh.nextWidthIncrease = now.Add(sh.opts.Retain / 16)
	}
	return nil
}

// deleteRecords deletes records by their versions, all at once.
func (b *Backend) deleteRecords(ctx context.Context, versions map[string]string) (deleted int, err error) {
	if batcher, ok := b.store.(BatchDeleter); ok {
		err = b.request(ctx, time.Now(), func(ctx context.Context) (err error) {
			deleted, err = batcher.DeleteBatch(ctx, versions)
			return err
		})
		return deleted, err
	}
	results := make(chan error, len(versions))
	for key, version := range versions {
		go func() {
			results <- b.request(ctx, time.Now(), func(ctx context.Context) error { return b.store.(Deleter).Delete(ctx, key, version) })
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
