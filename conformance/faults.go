package conformance

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Faults are what a harness can do to the store, and to the network between a client and the
// store. Package [github.com/distmutex/distmutex/conformance/faultnet] provides the network's
// faults for any backend that uses TCP.
//
// Each fault is optional. The suite checks the laws under those that a harness offers, and the
// report names the others. Cases that use faults run one at a time. The client b is a value that
// New or Peer returned.
//
// The network's faults find these mistakes:
//
//	LoseReply   a repeated verb has another effect or answer than one verb
//	Hold        a call outlasts its context; a late Renew or Release hits the next holder
//	Delay       a write arrives after its owner's Release, and locks the key again
//	Slow        a slow reply shortens a lease; with Hold, a cas store reads the client's clock
//	Disconnect  an error lacks ErrUnavailable, so Lock gives up at once
//	CutOff      a row stays locked when a client dies in the middle of a verb
//	Pause       silence is taken for an answer
//
// From outside, a fault that the backend tolerates looks like one that does nothing. So a fault
// must fail t if it can't do what it says.
type Faults struct {
	// LoseReply lets the store carry out b's next request for the lease, and loses the reply. If
	// b has several servers, it may lose one reply of each. lost reports whether a reply was lost;
	// a case in which none was fails.
	LoseReply func(t testing.TB, b backend.Backend, l backend.Lease) (lost func() bool)

	// Hold keeps everything that b sends from the store until deliver is called. Then it arrives
	// in the order in which it was sent, even if the call has returned: dropping it would check
	// nothing. Hold requires a Peer, whose requests still pass.
	Hold func(t testing.TB, b backend.Backend) (deliver func())

	// Delay keeps b's next request for the lease from the store until deliver is called. b gets
	// no answer to it, and its later requests arrive, as if on another connection. deliver reports
	// whether there was such a request; a case in which there was none fails. Delay requires a Peer.
	Delay func(t testing.TB, b backend.Backend, l backend.Lease) (deliver func() bool)

	// CutOff stops b in the middle of a verb, as if its machine lost power. b gets that many more
	// answers, then nothing passes either way, and the store is not told. cut reports whether an
	// answer was kept from b. CutOff requires a Peer, and b is not used again.
	CutOff func(t testing.TB, b backend.Backend, answers int) (cut func() bool)

	// Pause stops the store for all clients, as SIGSTOP does, until resume is called.
	Pause func(t testing.TB, b backend.Backend) (resume func())

	// Minority kills or freezes as many nodes as the backend claims to tolerate, until heal is
	// called.
	Minority func(t testing.TB, b backend.Backend) (heal func())

	// Crash kills as much of the store as the backend claims to tolerate without losing a lease:
	// a server that has its data on disk, or a minority of the nodes. restart starts it again.
	Crash func(t testing.TB, b backend.Backend) (restart func())

	// Forget restarts as much of the store without its data as the backend claims to tolerate
	// without a token going back. Leases may be lost.
	Forget func(t testing.TB, b backend.Backend)

	// MoveClock moves the store's clock from its current reading, on as many servers as the
	// backend claims to tolerate without a token going back.
	MoveClock func(t testing.TB, b backend.Backend, by time.Duration)

	// NotApplicable names the faults that can't happen to the backend, such as "Minority" to one
	// with a single server. The report does not count their cases as missed. Naming LoseReply
	// includes LoseReplyAfter and Disconnect, Delay includes DelayAfter, and Hold includes Slow.
	NotApplicable []string

	// LoseReplyAfter is LoseReply for any request of a verb that needs several: b gets that many
	// more answers, and the next one is lost. Calling lost ends the fault.
	LoseReplyAfter func(t testing.TB, b backend.Backend, answers int) (lost func() bool)

	// DelayAfter is Delay for any request of a verb that needs several: b gets that many more
	// answers, and its next request is kept back. Calling deliver ends the fault. DelayAfter
	// requires a Peer.
	DelayAfter func(t testing.TB, b backend.Backend, answers int) (deliver func() bool)

	// Slow makes each answer reach b that much later, until restore is called. Requests arrive at
	// once. Slow requires a Peer.
	Slow func(t testing.TB, b backend.Backend, by time.Duration) (restore func())

	// Disconnect breaks b's connections, and each new one, until reconnect is called. b sees the
	// errors that a stopped server causes, and has to mark them as backend.ErrUnavailable.
	Disconnect func(t testing.TB, b backend.Backend) (reconnect func())
}

// offer is a fault by its name, and whether the harness has it.
type offer struct {
	needs
	name    string
	offered bool
	peer    bool   // it requires a Peer
	with    string // the fault that includes it in NotApplicable
}

func (f *Faults) offers() []offer {
	return []offer{
		{losing, "LoseReply", f.LoseReply != nil, false, ""},
		{losingAny, "LoseReplyAfter", f.LoseReplyAfter != nil, false, "LoseReply"},
		{holding, "Hold", f.Hold != nil, true, ""},
		{delaying, "Delay", f.Delay != nil, true, ""},
		{delayingAny, "DelayAfter", f.DelayAfter != nil, true, "Delay"},
		{slowing, "Slow", f.Slow != nil, true, "Hold"},
		{disconnecting, "Disconnect", f.Disconnect != nil, false, "LoseReply"},
		{cutting, "CutOff", f.CutOff != nil, true, ""},
		{pausing, "Pause", f.Pause != nil, false, ""},
		{sickness, "Minority", f.Minority != nil, false, ""},
		{crashing, "Crash", f.Crash != nil, false, ""},
		{forgetting, "Forget", f.Forget != nil, false, ""},
		{clock, "MoveClock", f.MoveClock != nil, false, ""},
	}
}

// impossible reports whether the harness says that a fault can't happen to the backend.
func (f *Faults) impossible(o offer) bool {
	return slices.Contains(f.NotApplicable, o.name) || !o.offered && o.with != "" && slices.Contains(f.NotApplicable, o.with)
}

// missing says which fault a case needs and the harness does not offer, and whether
// it could happen to the backend at all.
func (f *Faults) missing(n needs, peer bool) (why string, applies bool) {
	for _, k := range f.offers() {
		switch {
		case n&k.needs == 0:
		case f.impossible(k):
			return "Faults." + k.name + " can't happen to the backend", false
		case !k.offered:
			return "no Faults." + k.name, true
		case k.peer && !peer:
			return "no Peer, which Faults." + k.name + " requires", true
		}
	}
	return "", true
}

// fault notes in the history what the harness is about to do.
func (t *trial) fault(what string) { t.faultOf(what, "") }

func (t *trial) faultOf(what, owner string) {
	t.history.end(t.history.begin(what, "fault", backend.Lease{Key: t.key, Owner: owner}), backend.Lease{}, nil)
}

func (t *trial) loseReply(b backend.Backend, l backend.Lease) {
	t.faultOf("a reply is lost, to", l.Owner)
	lost := t.h.Faults.LoseReply(t.TB, raw(b), l)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.losses = append(t.losses, lost)
}

// lossesArmed returns how many replies the case has asked to lose. A network that can't tell leases
// apart may lose them all for one caller.
func (t *trial) lossesArmed() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.losses)
}

// tookEffect fails a case that was to lose replies and lost none: it has shown nothing.
func (t *trial) tookEffect() {
	t.Helper()
	if len(t.losses) > 0 && !slices.ContainsFunc(t.losses, func(lost func() bool) bool { return lost() }) {
		t.harnessFailed("Faults.LoseReply lost no reply")
	}
}

// during begins a lasting fault, and returns the function that ends it. If the case does not call
// that, its clean-up does.
func (t *trial) during(what string, begin func(testing.TB, backend.Backend) func(), b backend.Backend) (end func()) {
	t.fault(what)
	stop, ended := begin(t.TB, raw(b)), false
	end = func() {
		if !ended {
			ended = true
			stop()
			t.fault("it is over")
		}
	}
	t.atEnd = append(t.atEnd, end)
	return end
}

// recovery is how long a store may take until it serves again.
const recovery = 40 * time.Second

// recovered waits until the store serves both clients again after a fault. It returns false if one
// of the given leases may have run out by then.
func (t *trial) recovered(before ...backend.Lease) bool {
	t.Helper()
	deadline := time.Now().Add(recovery)
	for _, b := range []backend.Backend{t.b, t.peer} {
		for {
			probe := t.lease(long)
			probe.Key += "~"
			got, err := b.Acquire(t.ctx, probe)
			if err == nil {
				err = b.Release(t.ctx, got)
			} else {
				t.note(probe)
				_ = b.Release(t.ctx, probe)
			}
			if err == nil {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("the store does not serve %v after the fault was over: %v", recovery, err)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	for _, l := range before {
		if time.Until(l.Until()) < soon {
			t.Logf("not judged: the store took too long to serve again")
			return false
		}
	}
	return true
}

// survived checks that a lease from before a fault still holds its key. Its renewal may go unanswered
// for a moment: a quorum that grants new leases again may still have set aside a node that it needs.
func (t *trial) survived(held backend.Lease) {
	t.Helper()
	t.refused(t.peer)
	for deadline := time.Now().Add(soon); ; time.Sleep(20 * time.Millisecond) {
		held.Start = time.Now()
		err := t.persist(func() error { return t.b.Renew(t.ctx, held) })
		if err == nil {
			return
		}
		if !t.unknown(err) || held.Start.After(deadline) {
			t.Fatalf("Renew by the holder after the fault: %v, want nil", err)
		}
	}
}

// returns makes a call that has to end with its context despite a fault. If it does not, returns
// fails the case, ends the fault and waits for the call.
func (t *trial) returns(what string, call func() error, end func()) error {
	t.Helper()
	answer := make(chan error, 1)
	go func() { answer <- call() }()
	select {
	case err := <-answer:
		return err
	case <-time.After(soon):
		t.Errorf("%s did not return with its context, nor for %v", what, soon)
		end()
		return <-answer
	}
}

// answersNothing expects that a call which ended with its context, under a fault that
// lets no answer through, had an unknown outcome.
func (t *trial) answersNothing(what string, b backend.Backend, err error) {
	t.Helper()
	if !errors.Is(err, context.DeadlineExceeded) {
		t.silences(b)
	}
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost) {
		t.Errorf("%s: %v, want context.DeadlineExceeded and no answer", what, err)
	}
}

// silences fails a case whose fault lets requests through, since it would show nothing. A grant
// that the peer sees proves that a request reached the store.
func (t *trial) silences(b backend.Backend) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, soon)
	defer cancel()
	probe, other := t.lease(long), t.lease(long)
	probe.Key += "?"
	other.Key = probe.Key
	t.note(probe)
	t.note(other)
	if _, err := b.Acquire(ctx, probe); err != nil {
		return
	}
	if _, err := t.peer.Acquire(ctx, other); errors.Is(err, backend.ErrHeld) {
		t.harnessFailed("Faults.%s does nothing, as requests still arrive and are answered", t.silence)
	}
}
