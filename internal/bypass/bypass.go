// Package bypass deals with calls of optional methods that skip a wrapper (a layer) and go straight
// to the backend below it. It helps backend.Resolve to detect such calls, and to tell a session
// when such a call has done harm.
package bypass

import (
	"context"
	"errors"
	"reflect"
)

// Safe marks a struct whose first field it is. It declares that calls may skip the struct, and
// that the struct calls the layers below it through a backend.Stack. It is a field and not a
// method, so a type that embeds such a struct does not inherit the declaration.
type Safe struct{}

// IsSafe reports whether v is a struct, or a pointer to a struct, whose first field has type Safe.
func IsSafe(v any) bool {
	s := reflect.Indirect(reflect.ValueOf(v))
	return s.Kind() == reflect.Struct && s.NumField() > 0 && s.Field(0).Type() == reflect.TypeFor[Safe]()
}

// Inherited reports whether v embeds a type that implements T. It returns true even if v overrides
// the promoted methods, since reflection can't detect that. from is the embedded value, or nil if
// that value is nil or unexported.
func Inherited[T any](v any) (from any, ok bool) {
	s, t := reflect.Indirect(reflect.ValueOf(v)), reflect.TypeFor[T]()
	if s.Kind() != reflect.Struct {
		return nil, false
	}
	for _, f := range reflect.VisibleFields(s.Type()) {
		if !f.Anonymous || !f.Type.Implements(t) && !reflect.PointerTo(f.Type).Implements(t) {
			continue
		}
		field, err := s.FieldByIndexErr(f.Index)
		if field.Kind() == reflect.Struct && field.CanAddr() {
			// Use a pointer: a copy of the struct would lack the pointer methods, and making the
			// copy would race with calls of those methods.
			field = field.Addr()
		}
		if err == nil && field.CanInterface() && !field.IsZero() {
			return field.Interface(), true
		}
		ok = true
	}
	return nil, ok
}

// ErrBypassed is wrapped by each error that is passed to Report.
var ErrBypassed = errors.New("the call bypassed a layer")

type reportKey struct{}
type trustKey struct{}

// Trust returns a context that turns off the detection of calls that bypass a layer. The
// conformance suite uses it, since that detection could otherwise hide a fault from the suite.
func Trust(ctx context.Context) context.Context { return context.WithValue(ctx, trustKey{}, true) }

// Trusted reports whether ctx comes from Trust.
func Trusted(ctx context.Context) bool { return ctx.Value(trustKey{}) != nil }

// WithReport returns a context that carries f. Report calls f when it gets that context, even in a
// backend that is wrapped in layers or a quorum.
func WithReport(ctx context.Context, f func(key string, err error)) context.Context {
	return context.WithValue(ctx, reportKey{}, f)
}

// Report passes err to the function of WithReport, if ctx has one.
func Report(ctx context.Context, key string, err error) {
	if f, ok := ctx.Value(reportKey{}).(func(string, error)); ok {
		f(key, err)
	}
}
