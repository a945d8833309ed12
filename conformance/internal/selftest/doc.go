// Package selftest tests the suite: it plants faults (planted*_test.go) in fake backends
// (fake_*_test.go).
package selftest
