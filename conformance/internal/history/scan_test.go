package history

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// An owner's lease expires, and another gets token 5. The first owner's next token must be larger.
func TestGrantAfterALapseBeginsANewHold(t *testing.T) {
	for name, test := range map[string]struct {
		token  backend.Token
		took   time.Duration
		broken bool
	}{
		"a larger token":          {token: 9},
		"a larger token, late":    {token: 9, took: 2 * time.Second},
		"its old token":           {token: 1, broken: true},
		"a token that is too low": {token: 3, broken: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var h History
				grant := func(owner string, token backend.Token, took time.Duration) {
					c := h.Begin("client", "acquire", backend.Lease{Key: "k", Owner: owner, TTL: time.Second})
					got := c.asked
					got.Token = token
					time.Sleep(took)
					h.End(t.Context(), c, got, nil)
					time.Sleep(time.Second)
				}
				grant("a", 1, 0)
				grant("b", 5, 0)
				grant("a", test.token, test.took)
				if v := h.Scan(false); (v != nil) != test.broken {
					t.Errorf("got the violation %+v; want one: %t", v, test.broken)
				}
			})
		})
	}
}

func TestScanFindsATokenBelowItsFloor(t *testing.T) {
	for token, broken := range map[backend.Token]bool{3: true, 4: false, 5: false} {
		var h History
		c := h.Begin("client", "acquire", backend.Lease{Key: "k", Owner: "a", TTL: time.Minute, Token: 4})
		got := c.asked
		got.Token = token
		h.End(t.Context(), c, got, nil)
		if v := h.Scan(false); (v != nil) != broken {
			t.Errorf("token %d for a floor of 4: got the violation %+v; want one: %t", token, v, broken)
		}
	}
}

func TestLongTimelineShowsARefusalForEachTerm(t *testing.T) {
	var h History
	holder := backend.Lease{Key: "k", Owner: "holder", TTL: time.Minute}
	h.End(t.Context(), h.Begin("client", "acquire", holder), holder, nil)
	for i := range 2 * maxCallsShown {
		want := backend.Lease{Key: "k", Owner: fmt.Sprint(i), TTL: time.Duration(1+i/maxCallsShown) * time.Second}
		h.End(t.Context(), h.Begin("peer", "acquire", want), backend.Lease{}, backend.ErrHeld)
	}
	text := h.Of("k").Timeline(nil)
	if strings.Count(text, "acquire for 1s") != 1 || strings.Count(text, "acquire for 2s") != 1 {
		t.Errorf("want one refusal for 1s and one for 2s, got\n%s", text)
	}
}
