package doctor

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
)

// Log collects what a backend logs, as findings.
type Log struct {
	mu  sync.Mutex
	all []Finding
}

// Enabled selects warnings and errors.
func (l *Log) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

// Handle stores a log record as a finding.
func (l *Log) Handle(_ context.Context, r slog.Record) error {
	f := Finding{Verdict: AtRisk, loggedByBackend: true, Text: strings.TrimPrefix(r.Message, "distmutex: ")}
	r.Attrs(func(a slog.Attr) bool {
		switch a.Key {
		case "server", "node":
			f.Server = a.Value.String()
		case "error":
			cause := a.Value.String()
			if err, ok := a.Value.Any().(error); ok {
				cause = explain.Error(err)
			}
			f.Text, f.hasCause = f.Text+": "+cause, true
		}
		return true
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, f)
	return nil
}

// WithAttrs returns l.
func (l *Log) WithAttrs([]slog.Attr) slog.Handler { return l }

// WithGroup returns l.
func (l *Log) WithGroup(string) slog.Handler { return l }

// AddLog adds the logged warnings that no finding covers yet, each once. It adds nothing if the
// report is Broken, since the warnings are then only symptoms.
func (r *Report) AddLog(l *Log) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Only an attempt to lock shows that a node is quarantined because its clock is ahead, or that
	// it may not tell this user of a quarantine. Both come as errors. A node that is set aside
	// without an error has only been slow, so its answer stands.
	*r = slices.DeleteFunc(*r, func(known Finding) bool {
		return known.Text == notQuarantined && slices.ContainsFunc(l.all, func(f Finding) bool {
			isOutOfUse := strings.Contains(f.Text, "quarantined") || strings.Contains(f.Text, "set aside") && f.hasCause
			return f.Server == known.Server && isOutOfUse
		})
	})
	if r.Broken() {
		return
	}
	for _, f := range l.all {
		if !slices.ContainsFunc(*r, func(known Finding) bool {
			return known.Server == f.Server && (known.preventsLocking || known.loggedByBackend)
		}) {
			*r = append(*r, f)
		}
	}
}
