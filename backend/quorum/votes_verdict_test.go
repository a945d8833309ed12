package quorum

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// parseTally builds a tally from a string with one word for each node: a symbol for its reply, and
// an optional one-digit token.
//
//	?  no reply yet
//	+  agreed
//	^  granted, and its token is being raised
//	!  failed
//	h  ErrHeld
//	l  ErrLost
func parseTally(nodes string) *tally[backend.Lease] {
	words := strings.Fields(nodes)
	t := &tally[backend.Lease]{need: len(words)/2 + 1}
	for i, word := range words {
		r := acquireReply{node: i}
		switch word[0] {
		case '?':
			r.replyKind = isAwaited
		case '^':
			r.replyKind = isOK | isRaising
		default:
			r.err = map[byte]error{'!': errors.New("link down"), 'h': backend.ErrHeld, 'l': backend.ErrLost}[word[0]]
			r.replyKind = kindOf(r.err)
		}
		if len(word) > 1 {
			r.value.Token = backend.Token(word[1] - '0')
		}
		t.replies = append(t.replies, r)
	}
	return t
}

func TestVerdictOnAHeldLease(t *testing.T) {
	for _, c := range []struct {
		nodes     string
		untouched []int
		want      verdict
	}{
		{"+", nil, agreed},
		{"+ + ?", nil, agreed},
		{"+ l +", nil, agreed},
		{"+ ? ?", nil, undecided},
		{"+ l ?", nil, undecided},
		{"! l ?", nil, undecided}, // success is impossible, but ErrLost is still possible
		{"l l ?", nil, refused},
		{"l l ? ?", nil, refused},
		{"+ + ! !", nil, outcomeUnknown},
		{"! ! ?", nil, outcomeUnknown},
		{"+ l !", nil, outcomeUnknown},
		{"+ l l", []int{2}, outcomeUnknown},
		{"l l +", []int{2}, refused},
		{"+ ! +", []int{2}, agreed},
	} {
		votes := parseTally(c.nodes)
		votes.untouched = c.untouched
		if got := votes.verdict(); got != c.want {
			t.Errorf("%q, untouched %v: verdict %d, want %d", c.nodes, c.untouched, got, c.want)
		}
	}
}

func TestVerdictOnAnAcquire(t *testing.T) {
	at5 := acquireTally{choice: tokenChosen, token: 5}
	repeated := acquireTally{choice: tokenFixed, token: 5, grantedBefore: true}
	for name, c := range map[string]struct {
		nodes string
		acquireTally
		want verdict
	}{
		"a majority at the token":           {"+5 +5 ?", at5, agreed},
		"no token was chosen":               {"+0 +0 ?", acquireTally{}, undecided},
		"a raise is under way":              {"+5 ^4 h", at5, undecided},
		"a grant above the token":           {"+5 +6 ?", at5, undecided},
		"the last node decides":             {"+5 h4 ?", acquireTally{}, undecided},
		"it may still turn out held":        {"! h4 ?", acquireTally{}, undecided},
		"too few can answer":                {"! ! ?", acquireTally{}, outcomeUnknown},
		"one refusal is no answer":          {"! ! h4", acquireTally{}, outcomeUnknown},
		"a holder":                          {"h4 h4 ?", acquireTally{proposed: 5}, refused},
		"a holder on a bare majority":       {"h4 h4 +7", acquireTally{}, refused},
		"a holder without tokens":           {"h h !", acquireTally{}, refused},
		"no tokens, and a grant":            {"h h +7", acquireTally{}, splitVote},
		"equal counters":                    {"h4 h4 +4", acquireTally{}, splitVote},
		"rivals of the same microsecond":    {"h4 h4 ?", acquireTally{proposed: 4}, splitVote},
		"a holder of the same microsecond":  {"h4 h4 h4", acquireTally{proposed: 4}, refused},
		"rivals ahead of the clock":         {"h6 h6 ?", acquireTally{proposed: 4}, splitVote},
		"a holder ahead of the clock":       {"h6 h6 h6", acquireTally{proposed: 4}, refused},
		"two other clients":                 {"h4 h5 !", acquireTally{}, splitVote},
		"the last node is set aside":        {"+5 h4 ?", acquireTally{aside: []int{2}}, splitVote},
		"a repeat waits for that node":      {"+5 h4 ?", acquireTally{aside: []int{2}, grantedBefore: true}, undecided},
		"a repeat with one refusal":         {"+5 h4 !", repeated, outcomeUnknown},
		"a repeat that a majority refuses":  {"h6 h6 !", repeated, refused},
		"a repeat whose token is overtaken": {"+5 +6 +6", repeated, outcomeUnknown},
	} {
		c.tally = parseTally(c.nodes)
		if got := c.verdict(); got != c.want {
			t.Errorf("%s (%s): verdict %d, want %d", name, c.nodes, got, c.want)
		}
	}
}

func TestChosenTokenStaysWhileAMajorityCanReachIt(t *testing.T) {
	for _, c := range []struct {
		nodes  string
		choice tokenChoice
		want   backend.Token
	}{
		{nodes: "+7 +3 h9", choice: tokenNotChosen, want: 7},
		{nodes: "+5 ^3 +7", choice: tokenChosen, want: 5},
		{nodes: "+5 ? +7", choice: tokenChosen, want: 5},
		{nodes: "+5 ! +7", choice: tokenChosen, want: 7},
		{nodes: "+5 ! +7", choice: tokenFixed, want: 5},
	} {
		s := acquireTally{tally: parseTally(c.nodes), choice: c.choice, token: 5}
		if s.chooseToken(); s.token != c.want {
			t.Errorf("%q, choice %d: token %d, want %d", c.nodes, c.choice, s.token, c.want)
		}
	}
}

func TestGrantedTTLComesFromNodesWithTheChosenToken(t *testing.T) {
	start := time.Now()
	s := acquireTally{tally: parseTally("+5 +5 +5 +5 +6"), token: 5}
	for i, l := range []backend.Lease{
		{TTL: time.Second, First: 2},
		{TTL: 9 * time.Second, First: 4, Start: start.Add(-6 * time.Second)}, // it ends after 3 s
		// A Start later than the request's Start does not lengthen the lease.
		{TTL: 5 * time.Second, First: 3, Start: start.Add(time.Hour)},
		{TTL: 7 * time.Second, First: 1},
		{TTL: time.Hour, First: 6}, // this grant has a larger token, so it does not count
	} {
		l.Token = s.replies[i].value.Token
		s.replies[i].value = l
	}
	want := backend.Lease{Key: "k", Start: start, TTL: 3 * time.Second, Token: 5, First: 4}
	if got := s.lease(backend.Lease{Key: "k", Start: start, TTL: time.Minute}); got != want {
		t.Errorf("TTL %v, tokens %d to %d; want %v, 4 to 5", got.TTL, got.First, got.Token, want.TTL)
	}
}
