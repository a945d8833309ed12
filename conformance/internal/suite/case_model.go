package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/model"
	"github.com/distmutex/distmutex/conformance/internal/model/leases"
)

var modelChecks = []check{
	{"model/leases", lawExclusion, "In random sequences of calls and pauses, the contract allows every answer, and no answer changes later.", runInBackground | runWithinAllowance, modelLeases},
}

func modelLeases(t *trial) {
	c := leases.Config{
		Limits: leases.Limits{
			Unfenced: t.h.Unfenced,
			Endless:  t.h.NoExpiry || t.h.ObservedExpiry || t.h.sawEndlessLease,
			Term:     t.shortTTL,
			Late:     2*t.shortTTL + t.h.Late + promptCallLimit,
		},
		Client:       leases.Client{Basic: t.b, Optional: stackOf(t.b)},
		Peer:         leases.Client{Basic: t.peer, Optional: stackOf(t.peer)},
		KeyPrefix:    t.key + ":",
		ShortestTerm: max(t.shortTTL, 20*t.h.pace.callTime).Truncate(time.Millisecond),
		LongestTerm:  backend.MaxTTLOf(t.b),
	}
	c.LongestPause = 5 * c.ShortestTerm
	size := searchSize{sequences: 96, workers: 16, time: min(max(6*time.Second, 6*c.ShortestTerm), 15*time.Second)}
	if t.virtual {
		c.LongestPause = max(c.LongestPause, 5*time.Minute)
		size = searchSize{sequences: 256, workers: 64, time: time.Hour}
	}
	compareWithModel(t, size, model.Search[leases.Step]{
		Generate: func(n int) []leases.Step { return c.Generate(t.newRand(n)) },
		Play:     c.Play,
		Simplify: leases.Simplify,
	})
}
