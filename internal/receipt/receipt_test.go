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
		"no call":                      {foundGone: nil, want: false},
		"released":                     {foundGone: []bool{false}, want: false},
		"gone":                         {foundGone: []bool{true}, want: true},
		"repeated by a layer":          {foundGone: []bool{false, true}, want: false},
		"held in the second of stores": {foundGone: []bool{true, false}, want: false},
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
