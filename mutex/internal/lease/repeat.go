package lease

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/spanbudget"
)

// repeatInterval is the time between the attempts of a repeatedRelease. It is long enough for a
// program with a loop around Unlock to come first.
const repeatInterval = 2 * time.Second

// repeatedRelease sends the release of an Unlock again, until it is answered or the lease ends.
// Unlike a backgroundRelease, it leaves the lease in stateUnconfirmed, so that another Unlock or
// Close can take over, and it has no goroutine between attempts. The manager's mutex guards it.
type repeatedRelease struct {
	ctx    context.Context // ends with the validity, or with stateUnconfirmed
	cancel context.CancelFunc
	timer  *time.Timer // queues the next attempt; not set while one is queued or running
	answer error       // backend.ErrLost if an attempt has found the lease lost; otherwise nil
}

// beginRepeats starts to repeat an unconfirmed release. Only the values of ctx are used.
func (m *Manager) beginRepeats(ctx context.Context) {
	ctx = spanbudget.Share(context.WithoutCancel(ctx))
	ctx, cancel := context.WithTimeout(ctx, m.term.validFor(m.now()))
	timer := time.AfterFunc(repeatInterval, func() {
		if m.pool.cfg.Work.Begin() {
			m.pool.repeatedReleases.Start(m.repeatRelease)
		}
	})
	m.repeats = &repeatedRelease{ctx: ctx, cancel: cancel, timer: timer}
}

// repeatRelease makes one attempt, and plans the next if it gets no answer.
func (m *Manager) repeatRelease() {
	defer m.pool.cfg.Work.End()
	m.mu.Lock()
	defer m.unlockAndReport(nil)
	r := m.repeats
	if sleep.IsOver(r.ctx) {
		return
	}
	sent := time.Now()
	switch err := m.releaseOnce(r.ctx); {
	case isAnswered(err):
		// Let the local lock keep the hold for the rest of the term, so that Unlock gets the answer.
		r.answer = err
		time.AfterFunc(sleep.Later(m.term.validFor(m.now())), m.hold.callbacks.Forget)
	case r.ctx.Err() == nil:
		r.timer.Reset(sleep.Later(repeatInterval - time.Since(sent)))
	}
}
