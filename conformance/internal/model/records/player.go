package records

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/model"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Config describes the store, and how much time a sequence may spend.
type Config struct {
	Client, Peer cas.Store
	KeyPrefix    string
	LongestPause time.Duration
}

// player plays one sequence.
type player struct {
	Config
	ctx     context.Context
	log     *model.Log
	prefix  string // both keys begin with it
	records [2]*record
	clock   ClockReadings
	stopped bool // set after a fault, or a call with an unknown outcome
}

// request has the context and the client for a step's call. The context ends with the step.
type request struct {
	ctx    context.Context
	store  cas.Store
	client string // the client's name in the log
}

// Play plays the steps on two new keys, one of which is a prefix of the other.
func (c Config) Play(ctx context.Context, steps []Step) *model.Log {
	prefix := c.KeyPrefix + rand.Text()[:10]
	p := &player{Config: c, ctx: ctx, log: model.NewLog(), prefix: prefix}
	p.records = [2]*record{{name: "KEY", key: prefix}, {name: "KEY2", key: prefix + "2"}}
	for _, s := range steps {
		if p.stopped || ctx.Err() != nil {
			break
		}
		p.log.Steps++
		p.play(s)
	}
	p.log.Review()
	return p.log
}

func (p *player) play(s Step) {
	if s.action == pause {
		sleep.For(p.ctx, s.pause)
		return
	}
	call := p.prepareCall(s)
	switch s.repeat {
	case model.Once:
		p.withOneContext(s, call, 1)
	case model.WithSameContext:
		p.withOneContext(s, call, 2)
	case model.WithNewContext:
		p.withOneContext(s, call, 1)
		p.withOneContext(s, call, 1)
	}
}

// prepareCall fixes the arguments of a step's call in advance, so that a repeat is identical.
func (p *player) prepareCall(s Step) func(request) *model.Fault {
	r := p.records[s.key]
	version := r.chooseVersion(s.version)
	switch s.action {
	case swap:
		data := newRecord(s)
		return func(q request) *model.Fault { return p.swap(q, r, version, data) }
	case swapEntry:
		old := cas.Entry{Version: version, Data: []byte(r.data)}
		return func(q request) *model.Fault { return p.swapEntry(q, r, old, s) }
	case remove:
		return func(q request) *model.Fault { return p.remove(q, r, version) }
	case removeBatch:
		other := p.records[1-s.key]
		versions := map[*record]string{r: version, other: other.chooseVersion(previousVersion)}
		return func(q request) *model.Fault { return p.removeBatch(q, versions) }
	case scan:
		return p.scan
	case page:
		return p.page
	}
	return func(q request) *model.Fault { return p.get(q, r) }
}

// withOneContext makes a call a number of times with one context, which it then cancels.
func (p *player) withOneContext(s Step, call func(request) *model.Fault, times int) {
	ctx, cancel := model.CallContext(p.ctx)
	defer cancel()
	q := request{ctx, p.Client, "client"}
	if s.peer {
		q = request{ctx, p.Peer, "peer"}
	}
	for n := 0; n < times && !p.stopped; n++ {
		if f := call(q); f != nil {
			p.log.Fault = f
			p.stopped = true
		}
	}
}

// logAnswer logs a call, and reports whether it returned nil or ErrConflict. Any other error stops
// the sequence, and is returned as a fault unless the store is unavailable or full.
func (p *player) logAnswer(q request, asked time.Time, question, answer string, err error) (bool, *model.Fault) {
	if err != nil {
		answer = fmt.Sprintf("%.300s", err)
	}
	p.log.Add(asked, func() string {
		return strings.ReplaceAll(fmt.Sprintf("%-6s %s: %s", q.client, question, answer), p.prefix, "KEY")
	})
	p.log.KeepError(err)
	if err == nil || errors.Is(err, cas.ErrConflict) {
		p.log.Judged++
		return true, nil
	}
	p.stopped = true
	if q.ctx.Err() != nil || model.Overloaded(q.ctx, err) {
		return false, nil
	}
	return false, model.Timingf(model.Errors, "the call is valid, want an answer; mark an error that passes by itself with backend.Unavailable")
}

// keepEntry saves an entry, so that the end of the sequence can check that it has not changed.
func (p *player) keepEntry(e cas.Entry) {
	p.log.Keep("Entry", func() string { return e.Version + " " + string(e.Data) })
}
