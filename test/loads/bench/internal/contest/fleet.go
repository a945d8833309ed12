package contest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// fleet is the group of child processes that benchmark one lock library in one scenario.
type fleet struct {
	scenario, peer   string
	servers          *serverSet
	minRoundLength   time.Duration
	hasFaultyServers bool    // some of the servers will not answer
	traffic          traffic // the next round's calls, under an open load
	processes        []*childProcess
	checks           *sharedState
	slowRoundCount   int // rounds so far that took far too long
	failed           bool
}

type childProcess struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	enc *json.Encoder
	dec *json.Decoder
}

// startFleet starts a peer's processes, and returns when all are ready. If profile is not empty,
// the first process writes a profile under that name.
func (h *fakeTB) startFleet(ctx context.Context, sc scenario, peer, profile string, s *serverSet) (*fleet, error) {
	f := &fleet{scenario: sc.name, peer: peer, servers: s, minRoundLength: sc.minRoundLength, hasFaultyServers: sc.fault != nil}
	shared := h.TempDir() + "/checks"
	var err error
	if f.checks, err = openSharedState(shared); err != nil {
		return nil, err
	}
	each := sc.job
	each.Processes = sc.processes
	each.Peer, each.Shared, each.Profile, each.Addrs = peer, shared, profile, s.addrs
	for i := range sc.processes {
		each.First = i * each.Clients * each.Goroutines
		p, err := spawn(ctx, each)
		each.Profile = ""
		if err != nil {
			f.stop()
			return nil, err
		}
		f.processes = append(f.processes, p)
	}
	defer f.killAfter(stepTimeout)()
	for _, p := range f.processes {
		var ready roundReport
		if err := p.dec.Decode(&ready); err != nil {
			f.stop()
			return nil, fmt.Errorf("a process did not start: %w", err)
		}
	}
	return f, nil
}

// spawn starts a child process and sends it the job.
func spawn(ctx context.Context, s jobSpec) (*childProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), childEnv+"=1")
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := startClient(cmd); err != nil {
		return nil, err
	}
	p := &childProcess{cmd, in, json.NewEncoder(in), json.NewDecoder(bufio.NewReader(out))}
	return p, p.enc.Encode(&s)
}

// killAfter kills the fleet's processes after d, unless the returned function is called first.
func (f *fleet) killAfter(d time.Duration) func() bool {
	return time.AfterFunc(d, func() {
		for _, p := range f.processes {
			p.cmd.Process.Kill()
		}
	}).Stop
}

// stop ends the processes. Any locks that they still hold disappear with the servers.
func (f *fleet) stop() {
	for _, p := range f.processes {
		p.in.Close() // the process then exits, unless a server keeps it waiting
	}
	defer f.killAfter(3 * time.Second)()
	for _, p := range f.processes {
		p.cmd.Wait() // their exit status no longer matters
	}
}

// round lets all processes do their job at the same time.
func (f *fleet) round(ctx context.Context, length time.Duration) (roundRecord, error) {
	r := roundRecord{Scenario: f.scenario, Peer: f.peer, Server: f.servers.version, When: time.Now().UTC(), Load: loadAverage()}
	if err := f.deleteRedsyncLeftovers(ctx); err != nil {
		return r, err
	}
	before, err := f.readStats(ctx)
	if err != nil {
		return r, err
	}
	sent := f.servers.requestCount()
	inTime := f.killAfter(stepTimeout/2 + 10*length)
	defer inTime()
	o := roundRequest{At: time.Now().Add(20*time.Millisecond + time.Duration(len(f.processes))*time.Millisecond/2), For: length, Traffic: f.traffic}
	for _, p := range f.processes {
		if err := p.enc.Encode(&o); err != nil {
			return r, err
		}
	}
	middle, err := f.measureMidRound(ctx, o)
	if err != nil {
		return r, err
	}
	all := roundReport{Sums: map[string]float64{}, Samples: map[string][]float64{}}
	for _, p := range f.processes {
		var one roundReport
		if err := p.dec.Decode(&one); err != nil {
			if !inTime() {
				return r, errors.New("a process hung, and was killed")
			}
			return r, fmt.Errorf("a process ended: %w", err)
		}
		if one.Err != "" {
			return r, errors.New(one.Err)
		}
		all.add(one)
	}
	after, err := f.readStats(ctx)
	if err != nil {
		return r, err
	}
	all.Sums["seconds"] /= float64(len(f.processes))
	if f.traffic.Calls > 0 {
		all.Sums["requests"] = float64(f.servers.requestCount() - sent)
	}
	if middle.cycles == 0 {
		middle = after.minus(before)
	}
	if v, s := all.Sums["violations"], all.Sums["stale"]; v+s > 0 {
		return r, fmt.Errorf("%.0f times two held the lock, and %.0f times a token did not rise", v, s)
	}
	r.fill(all, middle, f.servers.delays)
	return r, nil
}

// deleteRedsyncLeftovers deletes stray keys, so that later rounds need not wait for them to expire.
// If the end of a round cancels a Lock, redsync leaves such keys on a minority of the nodes.
func (f *fleet) deleteRedsyncLeftovers(ctx context.Context) error {
	if withoutTuning(f.peer) != redsyncPeer {
		return nil
	}
	key, _ := (&jobSpec{Peer: f.peer}).key(0)
	healthy := f.servers.clients
	if f.hasFaultyServers {
		healthy = healthy[1:]
	}
	for _, c := range healthy {
		err := c.Del(ctx, key).Err()
		if _, elsewhere := goredis.IsMovedError(err); err != nil && !elsewhere {
			return err
		}
	}
	return nil
}

// measureMidRound returns the servers' statistics for the middle half of a round. It leaves out the
// start and the end, when waiters that are starting or being cancelled send commands that belong to
// no lock cycle. Under an open load it measures nothing: there are no such waiters, and measuring
// would delay the calls.
func (f *fleet) measureMidRound(ctx context.Context, o roundRequest) (serverStats, error) {
	if f.hasFaultyServers || f.traffic.Calls > 0 || len(f.servers.clients) == 0 {
		return serverStats{}, nil
	}
	sleep(ctx, time.Until(o.At.Add(o.For/4)))
	before, err := f.readStats(ctx)
	if err != nil {
		return before, err
	}
	sleep(ctx, time.Until(o.At.Add(o.For*3/4)))
	after, err := f.readStats(ctx)
	return after.minus(before), err
}

// readStats adds up the statistics of the servers. If the scenario has faulty servers, which would
// not answer, it asks no server and returns only the clients' cycle count.
func (f *fleet) readStats(ctx context.Context) (serverStats, error) {
	sum := serverStats{calls: map[string]float64{}, cycles: float64(f.checks.cycles())}
	if f.hasFaultyServers {
		return sum, nil
	}
	for _, c := range f.servers.clients {
		one, err := readServerStats(ctx, c)
		if err != nil {
			return sum, err
		}
		sum = sum.plus(one)
	}
	return sum, nil
}

// add merges the reports of two processes.
func (r *roundReport) add(other roundReport) {
	r.Workers = append(r.Workers, other.Workers...)
	for name, v := range other.Sums {
		r.Sums[name] += v
	}
	for name, v := range other.Samples {
		r.Samples[name] = append(r.Samples[name], v...)
	}
}
