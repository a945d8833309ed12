// Package doctor checks a backend and its servers, and suggests remedies.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
	"github.com/distmutex/distmutex/mutex"
)

// Verdict says how bad a finding is. Its values are part of the JSON of dmutex doctor.
type Verdict string

const (
	Healthy Verdict = "healthy"
	AtRisk  Verdict = "at_risk" // locks work now, but a fault could break them
	Broken  Verdict = "broken"  // locking fails, or is not safe
	Unknown Verdict = "unknown" // the check could not be made
)

// Finding is the result of one check.
type Finding struct {
	// Server is the server's address. It is empty if the finding concerns all servers together.
	Server string `json:"server,omitempty"`

	Verdict Verdict `json:"verdict"`
	Text    string  `json:"text"` // the finding and its remedy

	preventsLocking bool // the server can't grant locks for this reason
	loggedByBackend bool // the backend logs this too
	hasCause        bool // the backend has logged this with an error
	testLockDenied  bool // the user may take some locks, but not doctor's test lock
}

// Report is a list of findings, with one finding for each cause.
type Report []Finding

// Broken reports whether a finding is Broken.
func (r Report) Broken() bool {
	return slices.ContainsFunc(r, func(f Finding) bool { return f.Verdict == Broken })
}

// AllowsTrial reports whether the user may take the lock with which doctor tests locking, as far as
// the findings show.
func (r Report) AllowsTrial() bool {
	return !slices.ContainsFunc(r, func(f Finding) bool { return f.testLockDenied })
}

func (r *Report) add(v Verdict, format string, args ...any) {
	*r = append(*r, Finding{Verdict: v, Text: formatFinding(format, args)})
}

// formatFinding is like fmt.Sprintf, but rewords errors for an operator.
func formatFinding(format string, args []any) string {
	args = slices.Clone(args)
	for i, arg := range args {
		if err, ok := arg.(error); ok {
			args[i] = explain.Error(err)
		}
	}
	return fmt.Sprintf(format, args...)
}

// TryLocks takes a lock, has a second session wait for it, and releases it.
func (r *Report) TryLocks(ctx context.Context, b backend.Backend, key string) {
	o := &mutex.Options{TTL: min(10*time.Second, backend.MaxTTLOf(b)), Patience: -1}
	closing, giveUp := context.WithCancel(ctx)
	defer giveUp()
	var sessions [2]*mutex.Session
	for i := range sessions {
		s, err := mutex.NewSession(b, o)
		if err != nil {
			r.AddRefusal(err)
			return
		}
		defer s.Close(closing)
		sessions[i] = s
	}
	began := time.Now()
	h, err := sessions[0].Mutex(key).TryHold(ctx)
	if errors.Is(err, mutex.ErrHeld) {
		r.add(Healthy, "another process has the lock %q, so locks work", key)
		return
	} else if err != nil {
		// Cancel the context for Close. Otherwise Close would spend a whole term trying to release
		// a lock that an unresponsive server may have granted.
		giveUp()
		r.AddRefusal(err)
		return
	}
	took := time.Since(began)

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var passedOn time.Time // read it only after receiving from waited
	waited := make(chan error, 1)
	go func() {
		next, err := sessions[1].Mutex(key).Hold(ctx)
		passedOn = time.Now()
		waited <- err
		if err == nil {
			_ = next.Unlock(ctx)
		}
	}()
	select {
	case <-time.After(300 * time.Millisecond): // long enough to join the queue
	case err := <-waited:
		if err == nil {
			r.add(Broken, "two sessions had the same lock at once")
		} else {
			r.add(Broken, "a lock can be taken, but not waited for: %v%s", err, remedyFor(err))
		}
		return
	}
	freed := time.Now()
	err = h.Unlock(ctx)
	if err != nil {
		cancel()
	}
	if err = cmp.Or(err, <-waited); err != nil {
		r.AddRefusal(err)
		return
	}
	r.add(Healthy, "a lock was taken in %v, and passed on to a waiter in %v", roundDuration(took), roundDuration(passedOn.Sub(freed)))
}

// AddRefusal records that no lock can be taken. Existing findings that explain err become Broken.
// Only the remaining causes get new findings.
func (r *Report) AddRefusal(err error) {
	q, isQuorum := errors.AsType[*backend.QuorumError](err)
	if !isQuorum {
		if !r.markBroken(func(Finding) bool { return true }) {
			r.add(Broken, "no lock can be taken: %v%s", err, remedyFor(err))
		}
		return
	}
	if strings.Contains(err.Error(), "NOPERM") {
		r.doubtNotQuarantined()
	}
	var quarantined []string
	var longest time.Duration
	for _, err := range q.Nodes {
		node, ok := errors.AsType[*backend.Error](err)
		if !ok || r.markBroken(func(f Finding) bool { return f.Server == node.Node }) {
			continue
		}
		if e, ok := errors.AsType[*quorum.UncountedError](err); ok {
			quarantined, longest = append(quarantined, node.Node), max(longest, e.Left)
		} else {
			*r = append(*r, Finding{Server: node.Node, Verdict: Broken, Text: explain.Error(node.Err) + remedyFor(err), preventsLocking: true})
		}
	}
	if len(quarantined) > 0 {
		r.add(Broken, "no lock can be taken until %s: servers that are new, or may have forgotten locks, are quarantined (%s): wait",
			time.Now().Add(longest).Format(time.TimeOnly), strings.Join(quarantined, ", "))
	} else if !r.Broken() {
		r.add(Broken, "no lock can be taken: %v", err)
	}
}

// markBroken sets the verdict to Broken in each finding that prevents locking and for which matches
// returns true. It reports whether there was such a finding.
func (r Report) markBroken(matches func(Finding) bool) (found bool) {
	for i, f := range r {
		if f.preventsLocking && matches(f) {
			r[i].Verdict, found = Broken, true
		}
	}
	return found
}

const passwordAdvice = "check the user, and give the password in the URL, DMUTEX_PASSWORD, --password-file"

// remedyFor returns advice to append to a server's error, or "" if it has none.
func remedyFor(err error) string {
	// Skip the general advice for these denials, since the Redis backend's message already names
	// the remedy.
	switch text := err.Error(); {
	case strings.Contains(text, "the user may not use the lock's key"):
		return "; you can also name a lock that the user may take (--lock)"
	case strings.Contains(text, "the server does not run scripts"), strings.Contains(text, "the sentinels refuse the login"):
		return ""
	}
	for word, cure := range map[string]string{
		"NOAUTH":     "give the password in the URL, DMUTEX_PASSWORD or --password-file",
		"WRONGPASS":  "check the user and the password; in a URL, write special characters as %XX",
		"28P01":      passwordAdvice + ", PGPASSWORD or ~/.pgpass",
		"Error 1045": passwordAdvice + " or MYSQL_PWD",
		"NOPERM":     "give the user the rights that doc/security.md lists, or name a lock that it may take (--lock)",
	} {
		if strings.Contains(err.Error(), word) {
			return ": " + cure
		}
	}
	return ""
}

func roundDuration(d time.Duration) time.Duration {
	if d > 10*time.Millisecond {
		return d.Round(time.Millisecond)
	}
	return d.Round(10 * time.Microsecond)
}
