package conformance_test

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
)

// testConformance is the body of a backend's TestConformance.
func testConformance(t *testing.T) {
	conformance.Run(t, conformance.Harness{
		New:    func(testing.TB) backend.Backend { return memory.New(nil) },
		Around: synctest.Test, // virtual time is only for a store in memory
	})
}

func Example() {
	fmt.Println("the contract is kept:", passes(testConformance))
	// Output: the contract is kept: true
}

func ExampleRunLayer() {
	testLayer := func(t *testing.T) { conformance.RunLayer(t, backend.Prefix("acme/")) }
	fmt.Println("the layer keeps the contract:", passes(testLayer))
	// Output: the layer keeps the contract: true
}

// passes runs a test as go test does, discards its output, and reports whether it passed.
func passes(test func(*testing.T)) bool {
	stdout := os.Stdout
	defer func() { os.Stdout = stdout }()
	os.Stdout, _ = os.Open(os.DevNull)
	all := func(_, _ string) (bool, error) { return true, nil }
	return testing.RunTests(all, []testing.InternalTest{{Name: "TestConformance", F: test}})
}
