package acquire

import (
	"context"
	"sync"
	"time"

	"github.com/distmutex/distmutex/mutex/internal/lease"
)

const (
	// vacantFor is the time for which a place waits for its next caller. So it bounds the delay that all
	// callers that have given up can cause together.
	vacantFor = 250 * time.Millisecond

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
	followed bool          // the next caller is waiting already; guarded by vacancies.mu
	dismiss  chan struct{} // closing it ends the place; nil if that is kept for a caller that may come back
	place    chan place    // yields the place at most once; closed if there is none
}

// vacancies has the vacancies that are younger than vacantFor.
type vacancies struct {
	mu   sync.Mutex
	byID map[placeID]*vacancy
}

func (vs *vacancies) put(id placeID, v *vacancy) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	vs.byID[id] = v
	time.AfterFunc(vacantFor, func() {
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

// Dismiss says that no goroutine waits for key any more. A place that was kept for one is given up.
func (c *Client) Dismiss(key string, policy *lease.Policy) {
	c.vacancies.mu.Lock()
	defer c.vacancies.mu.Unlock()
	v := c.vacancies.byID[idOf(key, policy)]
	if v == nil || !v.followed {
		return
	}
	v.followed = false
	if v.dismiss != nil {
		close(v.dismiss)
	}
}

// keep has p until a caller takes it, or else gives it up. Only the values of ctx are used.
func (v *vacancy) keep(ctx context.Context, p place) {
	defer p.client.cfg.Work.End()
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
	over := time.After(vacantFor)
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
		case <-v.dismiss:
			return false
		case <-over:
			return false
		case <-p.client.cfg.Closing:
			return false
		}
	}
}
