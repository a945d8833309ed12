package contest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// openLink is the round trip that the links add under an open load.
const openLink = 500 * time.Microsecond

var (
	tunedRedsync  = []string{redsyncPeer + gated, redsyncPeer + relaxed}
	tunedForCalls = append(slices.Clone(tunedRedsync), redislockPeer+gated, rueidisPeer+gated)

	// To save time, the libraries run with their defaults on one server alone.
	withDefaults = slices.Concat(tunedForCalls, []string{redsyncPeer, redislockPeer, rueidisPeer})

	onEachDeployment = []scenario{
		openLoad("open", "one server", independent, 1, withDefaults),
		openLoad("open-sentinels", "sentinels", sentinels, 1, tunedForCalls),
		openLoad("open-cluster", "cluster", cluster, 1, tunedForCalls),
		openLoad("open-quorum", "quorum of three", independent, 3, tunedRedsync),
	}
	openLoads = append(slices.Clone(onEachDeployment), longHolds())
)

// openLoad returns a scenario in which calls for one key arrive at random in eight processes.
func openLoad(name, where string, t topology, servers int, libraries []string) scenario {
	return scenario{name: name, what: where, servers: servers, link: openLink, processes: 8, calls: 600, length: 2 * time.Second,
		peers:   append([]string{idealPeer, ours}, libraries...),
		job:     spec{Job: "calls", Topology: t, Clients: 1, Goroutines: 1, Hold: time.Millisecond, Busy: 0.6},
		columns: []column{waitMedian, waitTail, failedCalls, requestsEach, handOver, clientTime, serverTime}}
}

// longHolds is the open load with a long queue. It has fewer calls, since each takes long.
func longHolds() scenario {
	sc := openLoad("open-long", "one server, holds of 10 ms, 90 % busy", independent, 1, tunedForCalls)
	sc.job.Hold = 10 * time.Millisecond
	sc.job.Busy = 0.9
	sc.calls = 250
	sc.length = 3 * time.Second
	return sc
}

// isOpen says whether calls arrive on their own. In a closed loop, each call follows the last one.
func (sc scenario) isOpen() bool { return sc.calls > 0 }

// openTurn is one round of each peer under an open load. The ideal lock goes first, and the pace that
// it measures sets the rate for the others.
func openTurn(ctx context.Context, s settings, sc scenario, fleets []*fleet, n int, raw io.Writer) error {
	ideal, others := fleets[0], fleets[1:]
	if ideal.peer != idealPeer {
		return errors.New("the process that measures the pace did not start")
	}
	ideal.calls = sc.calls
	if n == 0 {
		ideal.calls = max(sc.calls/8, 1) // enough to connect, and to load the scripts
	}
	r, err := ideal.round(ctx, 0)
	if err != nil {
		return fmt.Errorf("measure the pace: %w", errors.Join(context.Cause(ctx), err))
	}
	if n > 0 {
		r.Round = n
		if err := s.keep(raw, r); err != nil {
			return err
		}
	}
	for _, f := range others {
		f.calls = ideal.calls
		f.pace = pace{Hold: fromMicros(r.Values[holdTime.key]), Trip: fromMicros(r.Values[tripTime.key])}
	}
	return turn(ctx, s, others, n, raw)
}
