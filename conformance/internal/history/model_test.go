package history

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// fakeCall is one call of a made-up history. Its times are in milliseconds.
type fakeCall struct {
	owner, verb  string
	began, ended int
	token, floor backend.Token
	err          error
}

// historyOf builds a history with two events for each call, in order of time.
func historyOf(calls ...fakeCall) *History {
	h := new(History)
	zero := time.Now()
	for ms := range 2000 {
		h.eventTimes = append(h.eventTimes, zero.Add(time.Duration(ms)*time.Millisecond))
	}
	for _, s := range calls {
		l := backend.Lease{Key: "k", Owner: s.owner, TTL: 200 * time.Millisecond, Token: s.floor, Start: h.eventTimes[s.began]}
		c := &Call{client: s.owner, verb: s.verb, asked: l, err: s.err, began: s.began + 1, ended: s.ended + 1}
		if s.err == nil && s.verb == "acquire" {
			c.got = l
			c.got.Token = s.token
		}
		h.calls = append(h.calls, c)
	}
	return h
}

func TestExplainLetsOnlyExpiredLeasesEnd(t *testing.T) {
	for name, c := range map[string]struct {
		calls []fakeCall
		good  bool
	}{
		"a grant that came late had ended, and its owner is granted again": {calls: []fakeCall{
			{owner: "D", verb: "acquire", began: 2, ended: 353, token: 7},
			{owner: "D", verb: "renew", began: 356, ended: 678, err: backend.ErrLost},
			{owner: "K", verb: "acquire", began: 545, ended: 848, token: 8},
			{owner: "D", verb: "acquire", began: 678, ended: 885, token: 9},
			{owner: "K", verb: "acquire", began: 849, ended: 938, err: backend.ErrHeld},
		}, good: true},
		"one that came in time had not": {calls: []fakeCall{
			{owner: "D", verb: "acquire", began: 2, ended: 40, token: 7},
			{owner: "D", verb: "renew", began: 50, ended: 90, err: backend.ErrLost},
		}, good: false},
		"nor had one that came late, once it was renewed": {calls: []fakeCall{
			{owner: "D", verb: "acquire", began: 2, ended: 353, token: 7},
			{owner: "D", verb: "renew", began: 356, ended: 400},
			{owner: "K", verb: "acquire", began: 410, ended: 450, token: 8},
		}, good: false},
	} {
		t.Run(name, func(t *testing.T) {
			v, judged := historyOf(c.calls...).Explain(false)
			if !judged || (v == nil) != c.good {
				t.Errorf("judged %v: %v", judged, v)
			}
		})
	}
}
