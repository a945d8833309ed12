// Package redistest runs tests on real Redis and Valkey servers: it finds them,
// starts as many as a test asks for on free loopback ports, and kills, freezes
// and wipes them on request. [Proxy] puts a faulty network in front of one.
//
// The executables come from the folder DISTMUTEX_REDIS_BIN. Without it, they come from the folder
// that scripts/servers.sh fills in the user's cache, then from PATH.
//
// Where there is none at all, tests run on miniredis, a simulation.
package redistest

import (
	"hash/fnv"
	"net"
	"os"
	"slices"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

// Flavour is a family of servers that differs from the others in its commands.
type Flavour string

const (
	Redis7  Flavour = "redis7"  // no compare-and-delete: scripts only
	Redis8  Flavour = "redis8"  // 8.4 or later: DELEX and SET IFEQ
	Valkey9 Flavour = "valkey9" // 9 or later: DELIFEQ and SET IFEQ

	// Miniredis stands in where there is no real server. It runs in the
	// test's process, on the real clock.
	Miniredis Flavour = "miniredis"
)

// Known lists the flavours of real servers that tests are to be run on.
func Known() []Flavour { return []Flavour{Redis7, Redis8, Valkey9} }

// Flavours returns the known flavours that are available on this machine. If none is available, it
// returns only Miniredis.
func Flavours() []Flavour {
	var all []Flavour
	for _, f := range Known() {
		if foundServers().has(f) {
			all = append(all, f)
		}
	}
	if all == nil {
		all = []Flavour{Miniredis}
	}
	return all
}

// Each runs test as a subtest for one flavour, which is chosen by the test's name. In `make long`
// it runs test for each known flavour. A flavour that is not installed is a skipped subtest, or a
// failed subtest if DISTMUTEX_REQUIRE_SERVERS is 1. If no flavour is installed, test runs on
// Miniredis instead. A test that needs more than a simulation begins with [NeedsReal].
func Each(t *testing.T, test func(t *testing.T, f Flavour)) {
	t.Helper()
	runOnFlavours(t, flavoursOf(t), test)
}

// Every is like [Each], for a test of behaviour that differs between the flavours. In `make full`
// it also runs the flavours that Each leaves out.
func Every(t *testing.T, test func(t *testing.T, f Flavour)) {
	t.Helper()
	chosen := flavoursOf(t)
	runOnFlavours(t, Known(), func(t *testing.T, f Flavour) {
		if f != Miniredis && !slices.Contains(chosen, f) {
			effort.Full(t, "the other flavours of Redis")
		}
		test(t, f)
	})
}

// flavoursOf returns the flavours on which Each runs a test.
func flavoursOf(t *testing.T) []Flavour {
	flavours := Known()
	if effort.IsLong() || slices.Contains(Flavours(), Miniredis) {
		return flavours
	}
	if !serversRequired() {
		flavours = Flavours()
	}
	name := fnv.New32a()
	name.Write([]byte(t.Name()))
	one := int(name.Sum32() % uint32(len(flavours)))
	return flavours[one : one+1]
}

func runOnFlavours(t *testing.T, flavours []Flavour, test func(t *testing.T, f Flavour)) {
	t.Helper()
	for _, f := range flavours {
		t.Run(string(f), func(t *testing.T) {
			if requireFlavour(t, f) {
				test(t, f)
			}
		})
	}
	if slices.Contains(Flavours(), Miniredis) {
		t.Run(string(Miniredis), func(t *testing.T) {
			t.Log("no real server was found, so this ran on a simulation: a server's own commands, " +
				"its expiry and its order of requests were not checked")
			test(t, Miniredis)
		})
	}
}

func serversRequired() bool { return os.Getenv("DISTMUTEX_REQUIRE_SERVERS") == "1" }

// requireFlavour skips or fails a test whose flavour is not here.
func requireFlavour(tb testing.TB, f Flavour) bool {
	tb.Helper()
	switch {
	case f == Miniredis || foundServers().has(f):
		return true
	case serversRequired():
		tb.Fatalf("%s was not found, and DISTMUTEX_REQUIRE_SERVERS is 1: %s", f, foundServers())
	default:
		tb.Skipf("nothing was checked on %s, which was not found: %s", f, foundServers())
	}
	return false
}

// NeedsReal skips a test that would prove nothing on a simulation.
func NeedsReal(tb testing.TB, f Flavour) {
	tb.Helper()
	if f == Miniredis {
		tb.Skip("not checked: this takes a real server, and only miniredis is here")
	}
	requireFlavour(tb, f)
}

// NeedsControl is [NeedsReal] for a test that kills, freezes or restarts servers.
func NeedsControl(tb testing.TB, f Flavour) {
	tb.Helper()
	NeedsReal(tb, f)
}

// Do the first name look-up outside any synctest bubble. The resolver of package net makes a
// channel at its first look-up. If that channel belongs to a bubble, a look-up outside the bubble
// crashes the process.
func init() { _, _ = net.LookupHost("localhost") }
