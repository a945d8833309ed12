package doctor

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"
)

const (
	latencySamples    = 5
	maxHealthyLatency = 50 * time.Millisecond

	// maxClockOffset is the largest healthy difference between clocks. Tokens are derived from the
	// servers' clocks, so a larger difference makes tokens jump.
	maxClockOffset = time.Second

	// requestTimeout is the time limit of one request. It equals the time limit of a backend's call,
	// so a server that exceeds it is also too slow to grant locks.
	requestTimeout = 5 * time.Second

	// checkTimeout limits all the checks of one server together.
	checkTimeout = 20 * time.Second
)

// serverFindings collects the findings about one server.
type serverFindings struct {
	name     string
	findings []Finding
}

func (n *serverFindings) add(v Verdict, format string, args ...any) {
	n.findings = append(n.findings, Finding{Server: n.name, Verdict: v, Text: formatFinding(format, args)})
}

// addBlocking adds a finding that explains why the server grants no locks.
func (n *serverFindings) addBlocking(v Verdict, format string, args ...any) {
	n.add(v, format, args...)
	n.findings[len(n.findings)-1].preventsLocking = true
}

// measureLatency adds a finding about the median time of a request, or returns the request's error.
// A median of up to limit is healthy.
func (n *serverFindings) measureLatency(ctx context.Context, limit time.Duration, request func(context.Context) error) error {
	var took [1 + latencySamples]time.Duration
	for i := range took {
		began := time.Now()
		if err := askInTime(ctx, request); err != nil {
			return err
		}
		took[i] = time.Since(began)
	}
	slices.Sort(took[1:]) // skip the first request, which also connects
	if usual := took[1+latencySamples/2]; usual > limit {
		n.add(AtRisk, "takes %v to answer, which each lock costs at least: choose a nearer server, or check its load", roundDuration(usual))
	} else {
		n.add(Healthy, "answers in %v", roundDuration(usual))
	}
	return nil
}

// askInTime makes a request within requestTimeout.
func askInTime(ctx context.Context, request func(context.Context) error) error {
	deadline := time.Now().Add(requestTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	err := request(ctx)
	if err != nil && !time.Now().Before(deadline) {
		return fmt.Errorf("no answer within %v: %w", requestTimeout, err)
	}
	return err
}

// addUnusable adds a finding for a server whose first request has failed.
func (n *serverFindings) addUnusable(err error) {
	// AddRefusal raises this finding to Broken if the server is a reason why no lock can be taken.
	n.addBlocking(AtRisk, "can't be used: %v%s", err, remedyFor(err))
}

// compareClock compares the server's clock with this machine's. server is the time in a reply that
// has just arrived, and sent is when its request began.
func (n *serverFindings) compareClock(sent, server time.Time) {
	took := time.Since(sent)
	ahead := server.Sub(sent.Add(took / 2))
	if ahead.Abs() > maxClockOffset+took {
		n.add(AtRisk, "has a clock that is %v off this machine's: let both follow a time server (chrony)", ahead.Round(time.Second/10).Abs())
	}
}

// checkDateHeader compares the server's clock with this machine's, using the Date header of an HTTP
// reply. It adds half a second, since the header is rounded down to whole seconds.
func (n *serverFindings) checkDateHeader(sent time.Time, header string) {
	if date, err := http.ParseTime(header); err != nil {
		n.add(AtRisk, "sends no Date header, without which dmutex run -n never gets the lock of a dead host: check the proxy before it")
	} else {
		n.compareClock(sent, date.Add(time.Second/2))
	}
}
