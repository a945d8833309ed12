package acquire

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/internal/errtext"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// silenceRetention is how long the record of a key's unanswered requests is kept after the last
// request. After that the store may have recovered.
const silenceRetention = time.Second

// silenceTable measures for each key how long its requests have gone without a grant or a refusal.
// An Outage can't measure this, since callers with short deadlines give up before their requests
// fail. The table affects only which error a caller gets, and never how long the caller waits.
type silenceTable struct {
	mu      sync.Mutex
	byKey   map[string]keySilence
	sweepAt int // stale entries are removed when byKey reaches this size
}

// keySilence describes the requests for one key since its last answer.
type keySilence struct {
	waited    time.Duration // the total duration of the requests that have ended
	asking    bool          // a request is in flight
	changedAt time.Duration // when the last request began or ended
	lastErr   error         // the last failure that was not the end of a context; may be nil
	lastErrAt time.Duration // the value of the field waited when lastErr was set
}

func (s keySilence) isForgotten(now time.Duration) bool {
	return !s.asking && now-s.changedAt > silenceRetention
}

// advancedTo returns s updated to the time now. It adds the time of a request in flight, and resets
// a stale record.
func (s keySilence) advancedTo(now time.Duration) keySilence {
	switch {
	case s.asking:
		s.waited += now - s.changedAt
	case s.isForgotten(now):
		s = keySilence{}
	}
	s.changedAt = now
	return s
}

// beginRequest records that a request for key is being sent. The caller must call endRequest
// afterwards.
func (c *Client) beginRequest(key string) {
	now := c.cfg.Clock.Elapsed()
	t := &c.silences
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.byKey[key].advancedTo(now)
	s.asking = true
	t.byKey[key] = s
}

// endRequest notes that the request for key has ended with err.
func (c *Client) endRequest(key string, err error) {
	unavailable := errors.Is(err, backend.ErrUnavailable)
	cutShort := errmask.IsContext(err)
	t := &c.silences
	t.mu.Lock()
	defer t.mu.Unlock()
	if !unavailable && !cutShort {
		delete(t.byKey, key)
		return
	}

	now := c.cfg.Clock.Elapsed()
	s := t.byKey[key].advancedTo(now)
	s.asking = false
	if unavailable {
		s.lastErr = err
		s.lastErrAt = s.waited
	}
	t.byKey[key] = s
	if len(t.byKey) >= t.sweepAt {
		maps.DeleteFunc(t.byKey, func(_ string, s keySilence) bool { return s.isForgotten(now) })
		t.sweepAt = 2 * len(t.byKey)
	}
}

// Silence returns an error if the requests for key have gone unanswered for a total of
// fail.SlowCall, or are queued behind other requests that have been unanswered for that long. The
// error wraps backend.ErrUnavailable. It does not wrap the errors of the requests, since they may
// belong to other calls. outage is the key's Outage.
func (c *Client) Silence(key string, outage *Outage) error {
	c.silences.mu.Lock()
	s := c.silences.byKey[key].advancedTo(c.cfg.Clock.Elapsed())
	c.silences.mu.Unlock()
	if outage.Backlogged() {
		s.waited = max(s.waited, c.cfg.Pool.Requests.Silence())
	}
	if s.waited < fail.SlowCall {
		return nil
	}
	return fail.WithText(silenceText(s.waited-s.lastErrAt, s.lastErr), backend.ErrUnavailable)
}

// silenceText returns the error message for a server that has not answered for the given time.
// lastErr is the failure before that silence, or nil. After a long silence the message mentions
// both the silence and lastErr, since either may be the real problem: the failure may be over, or
// the client may just be slow to report it again.
func silenceText(silence time.Duration, lastErr error) string {
	switch {
	case lastErr == nil:
		return fmt.Sprintf("no answer for %v", errtext.Round(silence))
	case silence < fail.SlowCall:
		return lastErr.Error()
	}
	return fmt.Sprintf("no answer for %v; before that: %v", errtext.Round(silence), lastErr)
}
