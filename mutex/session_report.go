package mutex

import (
	"errors"
	"log/slog"
	"sync"

	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Reporter tells Options.Report about work that has no caller to return an error to, such as a job
// that a scheduler starts. It reports a fault once when it begins, and once when it is over. Its
// method may be called concurrently.
type Reporter struct {
	key    string
	report func(key string, err error)

	mu       sync.Mutex
	failures fail.Series
}

// Reporter returns a new Reporter for the key of l. Keep it for as long as the work goes on.
func (l *Leased) Reporter() *Reporter { return &Reporter{key: l.key, report: l.s.opts.Report} }

// Report takes the outcome of one try. It passes the first error on, and drops those that follow.
// The first nil after an error is passed on as an error that is ErrRecovered. It does not repeat
// that a hold of its key has reached MaxHold, which the session reports itself.
func (r *Reporter) Report(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	news := r.failures.Note(err, ErrRecovered)
	lost, isLoss := news.(*LostError)
	known := isLoss && lost.Reason == MaxHold && lost.Key == r.key
	if news != nil && !known {
		r.report(r.key, news)
	}
}

// unreturnable is the message with which slog gets an error that no call can return.
const unreturnable = "distmutex: no call can return this error"

// logReport is the default of Options.Report.
func logReport(key string, err error) {
	if errors.Is(err, ErrRecovered) {
		slog.Info("distmutex: a fault is over", "key", key, "detail", err)
		return
	}
	message, cause := logEntry(err)
	slog.Error(message, "key", key, "error", cause)
}
