package small_test

import (
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/test/repo/manual/small"
)

func TestConformance(t *testing.T) {
	conformance.Run(t, conformance.Harness{
		New:    func(testing.TB) backend.Backend { return new(small.Backend) },
		Around: synctest.Test, // virtual time; leave it out if your backend uses the network
	})
}
