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

	// Each adaptive limiter gets its own replacement, so that each node of a quorum has its own
	// window. With a shared window, an unresponsive node would use up the other nodes' slots.
	replacements sync.Map // maps each adaptive *Limiter to the *Limiter that replaces it
}

// NewSetting converts mutex.Options.MaxInFlight to a Setting. Zero gives nil, which keeps the
// adaptive limit, and a negative value means no limit.
func NewSetting(maxInFlight int) *Setting {
	switch {
	case maxInFlight == 0:
		return nil
	case maxInFlight < 0:
		return &Setting{window: math.MaxInt}
	}
	return &Setting{window: maxInFlight}
}

// Apply returns the limiter to use instead of adaptive: a limiter with the same options, but with
// the fixed window of s. If s is nil, Apply returns adaptive itself.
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

// WithSetting returns a context that carries s, for use in a session's calls.
func WithSetting(ctx context.Context, s *Setting) context.Context {
	return context.WithValue(ctx, settingKey{}, s)
}

// SettingOf returns the setting from WithSetting, or nil.
func SettingOf(ctx context.Context) *Setting {
	s, _ := ctx.Value(settingKey{}).(*Setting)
	return s
}
