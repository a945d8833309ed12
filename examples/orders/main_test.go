package main

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/examples/internal/hosts"
)

// Three hosts read the same messages, and each order is shipped once.
func TestEachOrderIsShippedOnce(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		if err := hosts.Play(t.Context(), &out, serve, nil); err != nil {
			t.Error(err)
		}
		all, err := os.ReadFile(shippedFile())
		if err != nil {
			t.Fatal(err)
		}
		n := 0
		for order := range strings.Lines(string(all)) {
			if n++; order != fmt.Sprintf("order-%d\n", n) {
				t.Errorf("%d. shipped: %s", n, order)
			}
		}
		if n < 5 {
			t.Errorf("%d orders were shipped:\n%s", n, out.String())
		}
	})
}
