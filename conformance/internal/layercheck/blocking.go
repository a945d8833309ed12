package layercheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// CrowdSize is enough concurrent calls to exhaust a typical pool or semaphore.
const CrowdSize = 128

var errDeadlock = errors.New("a call blocks in the layer: check that it frees its locks and slots on every path, also after an error")

// catchDeadlock runs check, and returns errDeadlock if it hangs past checkTimeout. It allows more
// time while the layer still sends calls to the store.
func catchDeadlock(link *Link, check func() error) error {
	answer := inBackground(check)
	began := time.Now()
	for {
		select {
		case err := <-answer:
			return err
		case <-time.After(stall.PromptCallLimit):
		}
		moving := link.used.Swap(false)
		if !moving && time.Since(began) > checkTimeout+stall.PromptCallLimit {
			return errDeadlock
		}
		if time.Since(began) > 4*checkTimeout {
			return fmt.Errorf("%w, and that it repeats no call after its context has ended", errDeadlock)
		}
	}
}

// upToCrowdSize yields 0 to CrowdSize-1, within a time limit in case the layer throttles calls.
func upToCrowdSize(yield func(int) bool) {
	began := time.Now()
	for n := range CrowdSize {
		if time.Since(began) >= stall.PromptCallLimit || !yield(n) {
			return
		}
	}
}

// checkRefusalsDontBlock checks that a layer does not leak a concurrency slot with each ErrHeld.
func checkRefusalsDontBlock(t *trial) error {
	for range upToCrowdSize {
		_, _ = t.b.Acquire(t.ctx, newLease(heldKey)) // checkRefusal judges the answer
	}
	if t.ctx.Err() != nil {
		return errDeadlock
	}
	return nil
}

// checkQueuedCallCancels checks that a cancelled call returns while another call hangs in the
// store. A layer that serializes calls with a sync.Mutex fails this check.
func checkQueuedCallCancels(t *trial) error {
	first, endFirst := context.WithCancel(t.ctx)
	defer endFirst()
	pending, arrived := context.WithCancel(first)
	defer t.link.injectFault(neverAnswer(first.Done(), arrived))()
	ahead := inBackground(func() error {
		defer arrived()
		_, err := t.b.Acquire(first, newLease(heldKey))
		return err
	})
	<-pending.Done()
	second, cancel := context.WithTimeout(t.ctx, time.Millisecond)
	defer cancel()
	behind := inBackground(func() error { return t.b.Renew(second, t.held) })
	ended := answersPromptly(behind)
	endFirst()
	<-ahead
	<-behind
	return require(ended, nil, "it does not return when its context ends while another call is on its way")
}

// checkWaitsDontBlock checks that a Renew returns promptly while many Waits of the same process are
// blocked, on the same key and on others.
func checkWaitsDontBlock(t *trial) error {
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	moved := make(chan struct{}, 1) // signals that a Wait has reached the store or returned
	move := func() {
		select {
		case moved <- struct{}{}:
		default:
		}
	}
	defer t.link.injectFault(func(own context.Context, c backend.Call) (backend.Reply, error) {
		if c.Wait {
			return neverAnswer(ctx.Done(), move)(own, c)
		}
		return c.Next(own)
	})()
	var waits []<-chan error
	for n := range upToCrowdSize {
		want := newLease(heldKey)
		if n > 0 {
			want.Key += fmt.Sprint(n)
		}
		waits = append(waits, inBackground(func() error {
			defer move()
			_, err := backend.Resolve(t.b).Waiter().Wait(ctx, want)
			return err
		}))
		defer func() { _ = t.b.Release(t.ctx, want) }()
		select {
		case <-moved:
		case <-time.After(stall.PromptCallLimit):
		}
	}
	renewed := answersPromptly(inBackground(func() error { return t.b.Renew(ctx, t.held) }))
	cancel()
	for _, ended := range waits {
		<-ended
	}
	return require(renewed, nil, "a Renew can't pass while %d calls wait, so a process that waits loses its locks", len(waits))
}
