package main

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/examples/internal/hosts"
)

// Three hosts want to call the service, but only two calls run at a time.
func TestPoolAllowsTwoCallsAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		if err := hosts.Play(t.Context(), &out, work, nil); err != nil {
			t.Error(err)
		}
		now, most := 0, 0
		for line := range strings.Lines(out.String()) {
			now += strings.Count(line, "begins") - strings.Count(line, "ends")
			most = max(most, now)
		}
		if now != 0 || most != 2 {
			t.Errorf("%d calls at a time, and %d did not end:\n%s", most, now, out.String())
		}
	})
}
