package acquire

import (
	"context"
	"sync"
	"time"

	"github.com/distmutex/distmutex/mutex/internal/lease"
)

const (
	// VacantFor is the time for which a place waits for its next caller. So it bounds the delay that all
	// callers that have given up can cause together.
	VacantFor = 250 * time.Millisecond

	// claimWithin is the time for which an answer of the backend waits for a caller. The lock may be idle
	// meanwhile.
	claimWithin = 5 * time.Millisecond
)

// placeID is what the store sees of a request. Calls that agree in it can use each other's places.
type placeID struct {
	key    string
	ttl    time.Duration
	reader bool
}

func idOf(key string, p *lease.Policy) placeID { return placeID{key, p.TTL, p.Reader} }

// vacancy is what a caller that has given up leaves for the next one.
type vacancy struct {
	life  time.Duration // of the place
	place chan place    // yields the place at most once; closed if there is none
}

// vacancies has the vacancies that are younger than VacantFor.
type vacancies struct {
	mu   sync.Mutex
	byID map[placeID]*vacancy
}

func (vs *vacancies) put(id placeID, v *vacancy) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	vs.byID[id] = v
	time.AfterFunc(VacantFor, func() {
		vs.mu.Lock()
		defer vs.mu.Unlock()
		if vs.byID[id] == v {
			delete(vs.byID, id)
		}
	})
}

// take removes a vacancy and returns it, or nil.
func (vs *vacancies) take(id placeID) *vacancy {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	v := vs.byID[id]
	delete(vs.byID, id)
	return v
}

// takePlace takes the place that an earlier call has left, if there is one.
func (c *Call) takePlace() {
	if c.patience.waits != ForHolder {
		return
	}
	c.began = c.place.client.cfg.Clock.Elapsed()
	v := c.place.client.vacancies.take(idOf(c.place.key, c.place.policy))
	if v == nil {
		return
	}
	c.successor = true
	left, ok := <-v.place
	if ok {
		c.place.discardUnused(c.patience.ctx)
		left.policy = c.place.policy
		c.place = left
	}
}

// leavePlace follows a call that has failed. It leaves the place to the next call, or gives it up.
func (c *Call) leavePlace(hooks *Hooks) {
	p := &c.place
	if !c.wasCutShort() {
		p.abandon()
		return
	}
	followed := hooks.Followed()
	v := &vacancy{life: VacantFor, place: make(chan place)}
	if p.behindReaders() && !followed {
		// The place stops new readers. A writer that pauses for longer than it waits means to let them in.
		waited := p.client.cfg.Clock.Elapsed() - c.began
		v.life = min(max(waited, claimWithin), VacantFor)
	}
	wanted := followed || c.comesBack()
	if p.isPending() && wanted && p.client.cfg.Work.Join() {
		c.vacant = make(chan struct{})
		go v.keep(c.patience.ctx, *p, c.vacant)
		p.unused = nil // it has gone with the place
	} else {
		close(v.place)
		p.abandon()
	}
	p.client.vacancies.put(idOf(p.key, p.policy), v)
}

// Vacant returns nil unless Run has left its place to the next call. The channel is closed when that place
// has been taken or given up.
func (c *Call) Vacant() <-chan struct{} { return c.vacant }

// GaveUpJustNow reports whether a call like this has just given up. A caller asks when it comes, since
// it may wait long for other goroutines before its Run.
func (c *Client) GaveUpJustNow(key string, policy *lease.Policy) bool {
	c.vacancies.mu.Lock()
	defer c.vacancies.mu.Unlock()
	return c.vacancies.byID[idOf(key, policy)] != nil
}

// wasCutShort reports whether the caller's context has ended a wait for the holder, and not one for the server.
func (c *Call) wasCutShort() bool {
	return c.patience.waits == ForHolder && c.patience.ctx.Err() != nil && c.patience.unavailable == nil
}

// comesBack reports whether the caller seems to call again after each deadline. A single call that fails
// should leave nothing behind.
func (c *Call) comesBack() bool {
	ctx := c.patience.ctx
	timedOut := ctx.Err() == context.DeadlineExceeded || context.Cause(ctx) == context.DeadlineExceeded
	return c.successor && timedOut
}

// keep has p until a caller takes it, or else gives it up. Only the values of ctx are used.
func (v *vacancy) keep(ctx context.Context, p place, done chan<- struct{}) {
	defer p.client.cfg.Work.End()
	defer close(done)
	taken := v.offer(ctx, &p)
	close(v.place)
	if !taken {
		p.abandon()
		p.discardUnused(ctx)
	}
}

// offer keeps p in the store's queue until a caller takes it, which it reports, or its time is over, or its
// turn has come.
func (v *vacancy) offer(ctx context.Context, p *place) (taken bool) {
	over := time.After(v.life)
	for {
		var answered <-chan struct{}
		var unclaimed <-chan time.Time
		if p.awaitsAnswer() {
			answered = p.flight.done
		} else {
			unclaimed = time.After(claimWithin)
		}
		select {
		case v.place <- *p:
			return true
		case <-answered:
		case <-unclaimed:
			if !p.stayInQueue(ctx) {
				return false
			}
		case <-over:
			return false
		case <-p.client.cfg.Closing:
			return false
		}
	}
}
