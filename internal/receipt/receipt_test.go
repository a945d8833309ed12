package receipt_test

import (
	"context"
	"testing"

	"github.com/distmutex/distmutex/internal/receipt"
)

func TestOnlyASingleCallProvesALoss(t *testing.T) {
	for name, c := range map[string]struct {
		foundGone []bool // what each call finds
		want      bool
	}{
		"no call":                      {nil, false},
		"released":                     {[]bool{false}, false},
		"gone":                         {[]bool{true}, true},
		"repeated by a layer":          {[]bool{false, true}, false},
		"held in the second of stores": {[]bool{true, false}, false},
	} {
		r := receipt.New(t.Context())
		for _, gone := range c.foundGone {
			if found := receipt.Begin(context.WithoutCancel(r)); gone {
				found.NoteGone()
			}
		}
		if r.Gone() != c.want {
			t.Errorf("%s: got %v, want %v", name, r.Gone(), c.want)
		}
	}
}
