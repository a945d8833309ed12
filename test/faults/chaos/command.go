package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
)

// commandTB stands in for a testing.TB, so that a program can start servers with redistest.
type commandTB struct {
	testing.TB // nil: only the methods that redistest calls are implemented

	results  []summary
	mu       sync.Mutex
	failed   bool
	cleanups []func()
}

// failNowPanic is the value with which FailNow panics.
type failNowPanic struct{}

// recoverFailNow recovers from the panic that FailNow raises. Each goroutine that may call FailNow
// defers it.
func recoverFailNow() {
	if p := recover(); p != nil && p != (failNowPanic{}) {
		panic(p)
	}
}

// runSubtest runs f with cleanups of its own.
func (c *commandTB) runSubtest(f func(*commandTB)) {
	s := &commandTB{}
	func() {
		defer s.cleanup()
		defer recoverFailNow()
		f(s)
	}()
	c.results = append(c.results, s.results...)
	c.failed = c.failed || s.Failed()
}

func (c *commandTB) cleanup() {
	c.mu.Lock()
	all := c.cleanups
	c.mu.Unlock()
	for _, f := range slices.Backward(all) {
		f()
	}
}

func (c *commandTB) Cleanup(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cleanups = append(c.cleanups, f)
}

func (c *commandTB) TempDir() string {
	dir, err := os.MkdirTemp("", "distmutex-chaos")
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (c *commandTB) Context() context.Context { return context.Background() }
func (c *commandTB) Name() string             { return "chaos" }
func (c *commandTB) Helper()                  {}

func (c *commandTB) Failed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed
}

func (c *commandTB) FailNow() {
	c.fail()
	panic(failNowPanic{})
}

func (c *commandTB) fail() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed = true
}

func (c *commandTB) Log(args ...any)                 { fmt.Fprintln(os.Stderr, args...) }
func (c *commandTB) Logf(format string, args ...any) { c.Log(fmt.Sprintf(format, args...)) }

func (c *commandTB) Error(args ...any) {
	c.Log(args...)
	c.fail()
}

func (c *commandTB) Errorf(format string, args ...any) { c.Error(fmt.Sprintf(format, args...)) }

func (c *commandTB) Fatal(args ...any) {
	c.Log(args...)
	c.FailNow()
}

func (c *commandTB) Fatalf(format string, args ...any) { c.Fatal(fmt.Sprintf(format, args...)) }
func (c *commandTB) Skip(args ...any)                  { c.Fatal(args...) }
func (c *commandTB) Skipf(format string, args ...any)  { c.Fatalf(format, args...) }
