package main

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/examples/internal/hosts"
)

// No transfer spends money that another transfer has already spent.
func TestNoAccountFallsBelowZero(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		if err := hosts.Play(t.Context(), &out, transfer, nil); err != nil {
			t.Error(err)
		}
		if n := strings.Count(out.String(), "pays"); n < 5 {
			t.Errorf("%d transfers", n)
		}
		total := 0
		for _, account := range []string{"ann", "bob", "cid"} {
			balance, err := balanceOf(account)
			if err != nil || balance < 0 {
				t.Errorf("%s has %d (%v):\n%s", account, balance, err, out.String())
			}
			total += balance
		}
		if total != 3*openingBalance {
			t.Errorf("all have %d", total)
		}
	})
}
