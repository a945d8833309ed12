package redsync

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/internal/sleep"
)

// maxTies is how often a try that has waited goes again after a tie. More could outlast a holder
// that has only a minority left, and then repeat its job.
const maxTies = 3

// outlastPause repeats a rare single try that has failed with err because a server pauses. Otherwise
// its job would run on no host. It returns the result of the last try.
func (c *claim) outlastPause(ctx context.Context, s *settings, err error) error {
	giveUpAt := time.Now().Add(plainlock.MaxWait(s.expiry))
	for ties := 0; time.Now().Before(giveUpAt); {
		delay := plainlock.LookInterval
		// Hosts that wait for the same job take the other servers with each try, and so can split a quorum.
		_, isRefusedByMinority := errors.AsType[*ErrNodeTaken](err)
		switch {
		case errors.Is(err, plainlock.ErrPaused):
		case isRefusedByMinority && ties < maxTies:
			ties++
			delay = rand.N(2 * delay)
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

// awaitUndo gives the undo of the last try time to end, which would otherwise use up the next try's time.
func (c *claim) awaitUndo(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, plainlock.ReleaseTime)
	defer cancel()
	for i := range c.queues {
		if q := &c.queues[i]; !q.node.isDown.Load() {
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
			return got.settled()
		}
		isHindered = isHindered || a.vote == voteRefused || errors.Is(a.err, plainlock.ErrPaused)
	}
	return isHindered || got.settled()
}
