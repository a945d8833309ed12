package redsync

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/internal/sleep"
)

// outlastPause repeats a rare single try that has failed with err because a server pauses. Otherwise
// its job would run on no host. It returns the result of the last try.
func (c *claim) outlastPause(ctx context.Context, s *settings, err error) error {
	giveUpAt := time.Now().Add(plainlock.MaxWait(s.expiry))
	for errors.Is(err, plainlock.ErrPaused) && time.Now().Before(giveUpAt) && sleep.For(ctx, plainlock.LookInterval) {
		err = c.try(ctx, s, answers.settled)
	}
	return err
}
