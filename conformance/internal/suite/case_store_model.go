package suite

import (
	"time"

	"github.com/distmutex/distmutex/conformance/internal/model"
	"github.com/distmutex/distmutex/conformance/internal/model/records"
)

func storeModel(t *storeTrial) {
	c := records.Config{Client: t.mine, Peer: t.other, KeyPrefix: t.key + ":", LongestPause: briefWait}
	size := searchSize{sequences: 32, workers: 4, time: 4 * time.Second}
	if t.virtual {
		c.LongestPause = 2 * time.Second // short, or a sweep could remove a sequence's records
		size = searchSize{sequences: 64, workers: 16, time: 5 * time.Minute}
	}
	compareWithModel(t.trial, size, model.Search[records.Step]{
		Generate: func(n int) []records.Step { return c.Generate(t.newRand(n)) },
		Play:     c.Play,
		Simplify: records.Simplify,
	})
}
