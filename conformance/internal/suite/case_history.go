package suite

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var historyChecks = []check{
	{"history/orders", lawExclusion, "Whatever clients do at the same time, one order of their calls explains all answers.", needNothing, historyOrders},
	{"history/lapses", lawExclusion, "One order of the calls explains all answers where leases run out too, none before the end of its validity.", needExpiry, historyLapses},
	{"history/lossy", lawRepetition, "One order of the calls explains all answers where replies get lost.", needLoseReply, historyLossy},
	{"history/long", lawExclusion, "In a long history too no two holds overlap, and tokens rise.", needNothing, historyLong},
}

func historyOrders(t *trial) { checkRandomHistories(t, randomClient{rounds: 8, term: longTTL}) }

func historyLapses(t *trial) {
	checkRandomHistories(t, randomClient{rounds: 4, term: t.shortTTL, abandons: true})
}

func historyLossy(t *trial) {
	checkRandomHistories(t, randomClient{rounds: 10, term: longTTL, lossy: true})
}

// checkRandomHistories checks that the calls of four random clients like p are linearizable.
func checkRandomHistories(t *trial, p randomClient) {
	t.Helper()
	for round := range scaledRounds(t, 3) {
		runRandomClients(t, round, 4, p)
		wantLinearizable(t)
		t.key += "'"
	}
}

func historyLong(t *trial) {
	rounds := 75
	if t.h.Around == nil {
		rounds = 9 // each takes real time
	}
	runRandomClients(t, 0, 8, randomClient{rounds: rounds, term: longTTL}) // conclude judges the history
}

// wantLinearizable checks that some serial order of a short history's calls explains all answers.
func wantLinearizable(t *trial) {
	t.Helper()
	judgeHistory(t)
	h := t.history.Of(t.key)
	v, done := h.Explain(t.h.Unfenced)
	if v != nil {
		if other, done := h.Explain(true); done && other == nil {
			v.Law, v.Text = 5, v.Text+"; but for the tokens, one does"
		}
		t.noteViolation(v)
		t.Fatalf("%s", v.Text)
	}
	if !done {
		t.Logf("the history was too long to look for an order of its calls; its holds were compared")
	}
}

// randomClient is a client that makes random calls.
type randomClient struct {
	rounds   int // the number of grants to get, if time allows
	term     time.Duration
	abandons bool // lets every second lease expire instead of releasing it

	lossy bool // some replies get lost

	// No round begins after stop, or once outOfTime returns true.
	stop      time.Time
	outOfTime func() bool

	t *trial
	b backend.Backend
	*rand.Rand
}

// runRandomClients runs copies of p concurrently. Each round has its own random numbers.
func runRandomClients(t *trial, round, players int, p randomClient) {
	p.stop = time.Now().Add(promptCallLimit + 10*t.shortTTL)
	if t.h.Around != nil {
		p.stop = p.stop.Add(10 * promptCallLimit)
	}
	p.outOfTime = t.realTimeLimit(promptCallLimit)
	t.runCallers(players, func(i int, b backend.Backend) {
		p := p
		p.t, p.b, p.Rand = t, b, t.newRand(round*players+i)
		p.play()
	})
}

func (p *randomClient) play() {
	for n := 0; n < p.rounds && time.Now().Before(p.stop) && !p.outOfTime(); {
		p.pause(3 * time.Millisecond)
		want := p.t.newLease(p.term)
		got, err := p.acquireRandomly(&want)
		switch {
		case err == nil:
			n++
			p.useAndRelease(want, got, p.abandons && n%2 == 0)
		case !errors.Is(err, backend.ErrHeld), want.Ticket != "": // release a queue entry too
			p.t.undo(p.b, want)
		}
	}
}

// acquireRandomly asks for the key by Acquire or Wait, with a random deadline or fault.
func (p *randomClient) acquireRandomly(want *backend.Lease) (got backend.Lease, err error) {
	ctx, cancel := p.t.ctx, context.CancelFunc(func() {})
	if p.IntN(6) == 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(p.Int64N(int64(2*time.Millisecond))))
	}
	defer cancel()
	p.t.releaseAtEnd(*want)
	if p.lossy && p.IntN(2) == 0 {
		p.t.faults.loseReply(p.b, *want)
	}
	if w := waiterOf(p.b); w != nil && p.IntN(3) == 0 {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		got, err = w.Wait(ctx, *want)
		cancel()
		if err != nil || got.TTL > 0 {
			return got, err
		}
		want.Ticket, want.Start = got.Ticket, time.Now()
	}
	got, err = p.b.Acquire(ctx, *want)
	if p.t.isOutcomeUnknown(err) && p.IntN(2) == 0 {
		return p.b.Acquire(p.t.ctx, *want)
	}
	return got, err
}

// useAndRelease makes random calls as the holder, then releases the lease or lets it expire.
func (p *randomClient) useAndRelease(want, got backend.Lease, forgets bool) {
	until := got.Until()
	noteExpiry := func() {
		if !time.Now().Before(until) {
			p.t.offSchedule.Store(true)
		}
	}
	p.pause(time.Millisecond)
	for range 1 + p.IntN(3) {
		switch p.IntN(4) {
		case 0:
			renewed := startingNow(got)
			if p.lossy && p.IntN(2) == 0 {
				p.t.faults.loseReply(p.b, renewed)
			}
			if p.b.Renew(p.t.ctx, renewed) == nil {
				got.Start = renewed.Start
			}
		case 1:
			_, _ = p.b.Acquire(p.t.ctx, want) // again, as after a lost reply
		case 2:
			if raised := want; !p.t.h.Unfenced {
				raised.Token = got.Token + 1 + backend.Token(p.IntN(3))
				if again, err := p.b.Acquire(p.t.ctx, raised); err == nil {
					want, got.Token = raised, again.Token
				}
			}
		default:
			p.pause(2 * time.Millisecond)
		}
	}
	if forgets {
		noteExpiry()
		sleepUntil(got.Start.Add(got.TTL + p.t.h.Late + briefWait)) // let a rival take the key
		_ = p.b.Renew(p.t.ctx, got)
		return
	}
	defer noteExpiry()
	_ = p.t.retryUnknown(func() error { return p.b.Release(p.t.ctx, got) })
	switch p.IntN(3) {
	case 0:
		_ = p.b.Release(p.t.ctx, got)
	case 1:
		_ = p.b.Renew(p.t.ctx, got)
	}
}

func (p *randomClient) pause(upTo time.Duration) { time.Sleep(time.Duration(p.Int64N(int64(upTo)))) }
