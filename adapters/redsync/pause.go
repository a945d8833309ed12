package redsync

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/internal/sleep"
)

// maxTies is how often in a row a try that waits goes again after a tie. A tie that lasts means that
// another host holds the lock, partly on a server that is down. To outlast it would repeat its job.
const maxTies = 3

// outlastPause repeats a rare single try that has failed with err because a server pauses. Otherwise
// its job would run on no host. It returns the result of the last try.
func (c *claim) outlastPause(ctx context.Context, s *settings, err error) error {
	giveUpAt := time.Now().Add(plainlock.MaxWait(s.expiry))
	for ties := 0; time.Now().Before(giveUpAt); {
		delay := plainlock.LookInterval
		switch isTie := c.lastFailure.isTie(); {
		case err == nil, isTie && ties == maxTies:
			return err
		case isTie: // hosts that wait for the same job take the healthy servers with each try
			ties++
			delay = rand.N(2 * delay)
		case errors.Is(err, plainlock.ErrPaused):
			ties = 0
		default:
			return err
		}
		if !sleep.For(ctx, delay) {
			break
		}
		c.awaitUndo(ctx)
		err = c.try(ctx, s, c.settledWithoutDeadServers)
	}
	return err
}

// isTie reports whether a minority has refused, and the try would have lost even without a pause.
func (all answers) isTie() bool {
	return all.count(voteRefused) > 0 && !all.hasMajority(voteRefused) && !all.isMostlyFree()
}

// isMostlyFree reports whether a majority has granted the try, or has refused it only because of a pause.
func (all answers) isMostlyFree() bool {
	free := 0
	for _, a := range all {
		if a.vote == voteAgreed || errors.Is(a.err, plainlock.ErrPaused) {
			free++
		}
	}
	return free > len(all)/2
}

// awaitUndo gives the undo of the last try time to end, which would otherwise use up the next try's time.
// It waits only for servers that have answered that try, since nothing looks at the key meanwhile.
func (c *claim) awaitUndo(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, plainlock.ReleaseTime)
	defer cancel()
	for i, a := range c.lastFailure {
		if q := &c.queues[i]; a.vote != votePending && !q.node.isDown.Load() {
			done, _ := q.lastDone.Load().(chan struct{})
			awaitTurn(ctx, done)
		}
	}
}

// settledWithoutDeadServers reports whether a try that waits for a pause can stop waiting for answers. Once
// a server has refused or pauses, it does not wait for one that is down. It would meanwhile hold the
// healthy servers, which another host needs when its own pause ends.
func (c *claim) settledWithoutDeadServers(got answers) bool {
	isHindered := false
	for i, a := range got {
		if a.vote == votePending && !c.queues[i].node.isDown.Load() {
			mayBeTie := !got.isMostlyFree() && !got.hasMajority(voteRefused)
			return got.settled() && !mayBeTie
		}
		isHindered = isHindered || a.vote == voteRefused || errors.Is(a.err, plainlock.ErrPaused)
	}
	return isHindered || got.settled()
}
