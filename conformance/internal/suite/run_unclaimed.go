package suite

import "time"

// unclaimedFeatureTries run in place of a skipped case. Each tries a feature that the harness says
// the backend lacks, and returns what it saw working, for the report.
var unclaimedFeatureTries = map[string]func(*trial) string{
	"tokens/over-release": tryTokens,
	"term/ends":           tryExpiry,
}

func tryTokens(t *trial) string {
	var last int64
	for range 3 {
		got, err := t.tryAcquire(t.b, t.newLease(longTTL))
		if err != nil || int64(got.Token) <= last {
			return ""
		}
		last = int64(got.Token)
		if t.tryRelease(t.b, got) != nil {
			return ""
		}
	}
	return "tokens that rise (the harness says Unfenced)"
}

func tryExpiry(t *trial) string {
	if _, err := t.tryAcquire(t.b, t.newLease(t.shortTTL)); err != nil {
		return ""
	}
	time.Sleep(t.shortTTL + t.h.Late + 50*time.Millisecond)
	if _, err := t.tryAcquire(t.peer, t.newLease(longTTL)); err != nil {
		return ""
	}
	return "leases that end by themselves (the harness says NoExpiry)"
}
