// Package effort sizes tests for the three levels at which they run: with -short in make test,
// without flags in .ci/run, and with DISTMUTEX_LONG=1 in make long.
package effort

import (
	"os"
	"testing"
)

// Rounds returns n, or a tenth of it under -short, as in make test.
func Rounds[N ~int | ~int64](n N) N {
	if testing.Short() {
		return (n + 9) / 10
	}
	return n
}

// IsLong reports whether this is a run of make long.
func IsLong() bool { return os.Getenv("DISTMUTEX_LONG") != "" && !testing.Short() }

// Long skips the test outside make long, and says what is left unchecked.
func Long(t testing.TB, what string) {
	t.Helper()
	if !IsLong() {
		t.Skipf("not checked without DISTMUTEX_LONG=1 (make long): %s", what)
	}
}
