package fail

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/internal/errtext"
	"github.com/distmutex/distmutex/internal/limit"
)

// silenceRetention is how long the record of unanswered requests is kept after the last request.
// After that the store may have recovered.
const silenceRetention = time.Second

// ErrNoneAnswered is wrapped by an error of Silence.Err that may rest on the requests of other
// keys. Short deadlines on a distant server cause it too, so it does not call the server silent.
var ErrNoneAnswered = errtext.Reword("no request was answered in time", backend.ErrUnavailable)

// Silence records the requests of all keys since the store last answered any request. An outage
// can't measure this, since callers with short deadlines give up before their requests fail. The
// record affects only which error a caller gets, and never how long the caller waits.
type Silence struct {
	Clock *clock.Clock

	mu         sync.Mutex
	inFlight   int
	waited     time.Duration // for how long any request was in flight, up to countedTo
	countedTo  time.Duration
	answeredAt time.Duration
	failure    requestFailure // the last ErrUnavailable; may be zero
}

type requestFailure struct {
	key    string
	err    error
	waited time.Duration // Silence.waited when the request failed
}

// LastRequest describes the latest request for one key. Successive calls for the key share it. The
// zero value means that nothing was sent yet.
type LastRequest struct {
	SawHolder atomic.Bool // the key's latest call has got the key, or has seen it held

	// Silence.mu guards these fields.
	inFlight bool
	sentAt   time.Duration
	waited   time.Duration // how long the request took, if it has ended without an answer
}

// waitedInVain returns for how long the request has waited without an answer, or zero if it ended
// long ago.
func (r *LastRequest) waitedInVain(now time.Duration) time.Duration {
	switch age := now - r.sentAt; {
	case r.inFlight:
		return age
	case age-r.waited > silenceRetention:
		return 0
	}
	return r.waited
}

// advance updates the record to the present, and returns the time. The caller must hold mu.
func (s *Silence) advance() (now time.Duration) {
	now = s.Clock.Elapsed()
	switch {
	case s.inFlight > 0:
		s.waited += now - s.countedTo
		s.countedTo = now
	case now-s.countedTo > silenceRetention:
		s.waited = 0
		s.failure = requestFailure{}
	}
	return now
}

// Begin records that the request r is being sent. The caller must call End afterwards.
func (s *Silence) Begin(r *LastRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.countedTo = s.advance()
	s.inFlight++
	r.inFlight = true
	r.sentAt = s.countedTo
}

// End records that the request r for key has ended with err.
func (s *Silence) End(r *LastRequest, key string, err error) {
	if IsGrantOrRefusal(err) {
		r.SawHolder.Store(true)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.advance()
	s.inFlight--
	r.inFlight = false
	r.waited = 0
	switch {
	case isAnswer(err):
		s.reset(now)
	case errors.Is(err, limit.ErrBusy): // the request has waited in the backend, and was not sent
	case errors.Is(err, backend.ErrUnavailable):
		s.failure = requestFailure{key: key, err: err, waited: s.waited}
	default:
		r.waited = now - r.sentAt
	}
}

// SentNow returns a request that has an age, but is no part of the record. It is for a request that
// may take long on a healthy store, or may be confirmed without one.
func (s *Silence) SentNow() *LastRequest {
	return &LastRequest{inFlight: true, sentAt: s.Clock.Elapsed()}
}

// NoteResult ends the silence if err is the store's answer to a request without Begin and End.
func (s *Silence) NoteResult(err error) {
	if isAnswer(err) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.reset(s.advance())
	}
}

func (s *Silence) reset(now time.Duration) {
	s.waited = 0
	s.failure = requestFailure{}
	s.answeredAt = now
}

// IsGrantOrRefusal reports whether an Acquire that has returned err has found the key free or held.
func IsGrantOrRefusal(err error) bool { return err == nil || errors.Is(err, backend.ErrHeld) }

// isAnswer reports whether a request that has returned err was answered by a store in service.
func isAnswer(err error) bool {
	if IsGrantOrRefusal(err) || errors.Is(err, backend.ErrLost) {
		return true
	}
	unanswered := errors.Is(err, backend.ErrUnavailable) || errors.Is(err, ErrUnknown) || errmask.IsContext(err)
	unsent := IsInvalid(err) || errors.Is(err, errors.ErrUnsupported)
	return !unanswered && !unsent
}

// Err returns an error if the request r has gone unanswered for SlowCall, or all requests
// have. The error wraps backend.ErrUnavailable. It does not wrap the errors of the requests, since
// they may belong to other calls. The time callWaited, which the call may have spent behind other
// requests, counts as silence from the last answer on.
func (s *Silence) Err(r *LastRequest, callWaited time.Duration) error {
	s.mu.Lock()
	now := s.advance()
	ownWait := r.waitedInVain(now)
	waited := max(s.waited, min(callWaited, now-s.answeredAt))
	failure := s.failure
	s.mu.Unlock()

	switch {
	case ownWait >= SlowCall:
		return errtext.Reword(SilenceText(NoAnswer, ownWait, nil), backend.ErrUnavailable)
	case waited >= SlowCall:
		text := SilenceText(ErrNoneAnswered.Error(), waited-failure.waited, failure.err)
		text = errtext.WithoutKey(text, failure.key)
		return errtext.Reword(errtext.WithoutContextEnd(text), ErrNoneAnswered)
	}
	return nil
}

// Classify makes err match backend.ErrUnavailable if it says that a call got no answer, and Err finds a
// silence. The text stays as it is.
func (s *Silence) Classify(err error, r *LastRequest, callWaited time.Duration) error {
	if !errors.Is(err, ErrUnknown) || errors.Is(err, backend.ErrLost) || s.Err(r, callWaited) == nil {
		return err
	}
	return errtext.Reword(err.Error(), errors.Join(err, backend.ErrUnavailable))
}

// NoAnswer begins the message about a single request that has waited in vain.
const NoAnswer = "no answer"

// SilenceText returns the error message for a silence of the given length, in which observed has
// happened. lastErr is the failure before that silence, or nil. After a long silence the message
// mentions both the silence and lastErr, since either may be the real problem: the failure may be
// over, or the client may just be slow to report it again.
func SilenceText(observed string, silence time.Duration, lastErr error) string {
	switch {
	case lastErr == nil:
		return fmt.Sprintf("%s for %v", observed, errtext.Round(silence))
	case silence < SlowCall:
		return lastErr.Error()
	}
	return fmt.Sprintf("%s for %v; before that: %v", observed, errtext.Round(silence), lastErr)
}
