// Package effort sizes tests for the levels at which they run: with -short in make test, without
// flags in make full and .ci/run, and with DISTMUTEX_LONG=1 in make long.
package effort

import (
	"os"
	"testing"
)

// A test that only make full or make long runs is otherwise skipped with a message that begins with
// one of these texts.
const (
	LeftToFull = "not checked with -short (make full checks it)"
	LeftToLong = "not checked without DISTMUTEX_LONG=1 (make long)"
)

// IsLong reports whether this is a run of make long.
func IsLong() bool { return os.Getenv("DISTMUTEX_LONG") != "" }

// Rounds scales an iteration count: it returns n in make long, and a tenth of n otherwise. If a
// flag sets the count, apply Rounds only to the flag's default, so that an explicit count is run in
// full.
func Rounds[N ~int | ~int64](n N) N {
	if IsLong() {
		return n
	}
	return (n + 9) / 10
}

// Long skips the test outside make long, and says what is left unchecked.
func Long(t testing.TB, what string) {
	t.Helper()
	if !IsLong() {
		t.Skipf("%s: %s", LeftToLong, what)
	}
}

// Full skips the test under -short, and says what is left unchecked.
//
// Tests in the root module must react to -short only through Full. In the packages that `make test`
// covers, `make rest` runs only the tests that Full has skipped, so it would miss work that is left
// out in any other way. To do less under -short, put the remaining work into a subtest that calls
// Full.
func Full(t testing.TB, what string) {
	t.Helper()
	if testing.Short() {
		t.Skipf("%s: %s", LeftToFull, what)
	}
}
