// Package nilcheck detects nil values in interfaces.
package nilcheck

import "reflect"

// IsNil reports whether an interface holds nil or a nil pointer.
func IsNil(v any) bool {
	r := reflect.ValueOf(v)
	return !r.IsValid() || r.Kind() == reflect.Pointer && r.IsNil()
}
