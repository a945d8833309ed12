package limit

import (
	"context"
	"math"
	"sync"
)

// Setting is a fixed limit on the requests in flight, chosen by the user of a session. It overrides
// the window of each adaptive limiter that the session's requests pass through. A nil Setting
// overrides nothing.
type Setting struct {
	window int

	// Each node of a quorum needs its own window, or a silent node would take the slots of the
	// others.
	replacements sync.Map // maps each adaptive *Limiter to the *Limiter that replaces it
}

// NewSetting interprets mutex.Options.MaxInFlight.
func NewSetting(maxInFlight int) *Setting {
	switch {
	case maxInFlight == 0:
		return nil
	case maxInFlight < 0:
		return &Setting{window: math.MaxInt}
	}
	return &Setting{window: maxInFlight}
}

// Apply returns the limiter to use in place of adaptive. It differs only in that its window never
// changes.
func (s *Setting) Apply(adaptive *Limiter) *Limiter {
	if s == nil {
		return adaptive
	}
	l, ok := s.replacements.Load(adaptive)
	if !ok {
		fixed := &Limiter{fixedSize: s.window, maxWait: adaptive.maxWait, errUnavailable: adaptive.errUnavailable}
		l, _ = s.replacements.LoadOrStore(adaptive, fixed)
	}
	return l.(*Limiter)
}

type settingKey struct{}

// WithSetting returns a context for the calls of a session that has s.
func WithSetting(ctx context.Context, s *Setting) context.Context {
	return context.WithValue(ctx, settingKey{}, s)
}

// SettingOf returns the setting from WithSetting, or nil.
func SettingOf(ctx context.Context) *Setting {
	s, _ := ctx.Value(settingKey{}).(*Setting)
	return s
}
