package quorum

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// tallyOf reads one word for each node: its reply, and then a token of one digit if it has one.
//
//	?  no reply yet     +  agreed       ^  granted, and is being raised
//	!  failed           h  ErrHeld      l  ErrLost
func tallyOf(nodes string) *tally[backend.Lease] {
	words := strings.Fields(nodes)
	t := &tally[backend.Lease]{need: len(words)/2 + 1}
	for i, word := range words {
		r := grant{node: i}
		switch word[0] {
		case '?':
			r.kind = isAwaited
		case '^':
			r.kind = isOK | isRaising
		default:
			r.err = map[byte]error{'!': errors.New("link down"), 'h': backend.ErrHeld, 'l': backend.ErrLost}[word[0]]
			r.kind = kindOf(r.err)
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
		{"! l ?", nil, undecided}, // it can't succeed, but may still be lost
		{"l l ?", nil, refused},
		{"l l ? ?", nil, refused},
		{"+ + ! !", nil, unknown},
		{"! ! ?", nil, unknown},
		{"+ l !", nil, unknown},
		{"+ l l", []int{2}, unknown},
		{"l l +", []int{2}, refused},
		{"+ ! +", []int{2}, agreed},
	} {
		votes := tallyOf(c.nodes)
		votes.untouched = c.untouched
		if got := votes.verdict(); got != c.want {
			t.Errorf("%q, untouched %v: verdict %d, want %d", c.nodes, c.untouched, got, c.want)
		}
	}
}

func TestVerdictOnAnAcquire(t *testing.T) {
	at5 := voteCount{choice: chosen, token: 5}
	repeated := voteCount{choice: fixed, token: 5, grantedBefore: true}
	for name, c := range map[string]struct {
		nodes string
		voteCount
		want verdict
	}{
		"a majority at the token":           {"+5 +5 ?", at5, agreed},
		"no token was chosen":               {"+0 +0 ?", voteCount{}, undecided},
		"a raise is under way":              {"+5 ^4 h", at5, undecided},
		"a grant above the token":           {"+5 +6 ?", at5, undecided},
		"the last node decides":             {"+5 h4 ?", voteCount{}, undecided},
		"it may still turn out held":        {"! h4 ?", voteCount{}, undecided},
		"too few can answer":                {"! ! ?", voteCount{}, unknown},
		"one refusal is no answer":          {"! ! h4", voteCount{}, unknown},
		"a holder":                          {"h4 h4 ?", voteCount{}, refused},
		"a holder on a bare majority":       {"h4 h4 +7", voteCount{}, refused},
		"a holder without tokens":           {"h h !", voteCount{}, refused},
		"no tokens, and a grant":            {"h h +7", voteCount{}, split},
		"equal counters":                    {"h4 h4 +4", voteCount{}, split},
		"rivals of the same microsecond":    {"h4 h4 ?", voteCount{proposed: 4}, split},
		"a holder of the same microsecond":  {"h4 h4 h4", voteCount{proposed: 4}, refused},
		"two other clients":                 {"h4 h5 !", voteCount{}, split},
		"the last node is set aside":        {"+5 h4 ?", voteCount{aside: []int{2}}, split},
		"a repeat waits for that node":      {"+5 h4 ?", voteCount{aside: []int{2}, grantedBefore: true}, undecided},
		"a repeat with one refusal":         {"+5 h4 !", repeated, unknown},
		"a repeat that a majority refuses":  {"h6 h6 !", repeated, refused},
		"a repeat whose token is overtaken": {"+5 +6 +6", repeated, unknown},
	} {
		c.tally = tallyOf(c.nodes)
		if got := c.verdict(); got != c.want {
			t.Errorf("%s (%s): verdict %d, want %d", name, c.nodes, got, c.want)
		}
	}
}

func TestNextToken(t *testing.T) {
	for _, c := range []struct {
		nodes  string
		choice choice
		want   backend.Token
	}{
		{"+7 +3 h9", notChosen, 7},
		{"+5 ^3 +7", chosen, 5},
		{"+5 ? +7", chosen, 5},
		{"+5 ! +7", chosen, 7},
		{"+5 ! +7", fixed, 5},
	} {
		s := voteCount{tally: tallyOf(c.nodes), choice: c.choice, token: 5}
		if s.choose(); s.token != c.want {
			t.Errorf("%q, choice %d: token %d, want %d", c.nodes, c.choice, s.token, c.want)
		}
	}
}

func TestLeaseLastsWhileAMajorityAtTheTokenHasIt(t *testing.T) {
	start := time.Now()
	s := voteCount{tally: tallyOf("+5 +5 +5 +5 +6"), token: 5}
	for i, l := range []backend.Lease{
		{TTL: time.Second, First: 2},
		{TTL: 9 * time.Second, First: 4, Start: start.Add(-6 * time.Second)}, // it ends after 3 s
		{TTL: 5 * time.Second, First: 3, Start: start.Add(time.Hour)},        // a later Start gains nothing
		{TTL: 7 * time.Second, First: 1},
		{TTL: time.Hour, First: 6}, // above the token
	} {
		l.Token = s.replies[i].value.Token
		s.replies[i].value = l
	}
	want := backend.Lease{Key: "k", Start: start, TTL: 3 * time.Second, Token: 5, First: 4}
	if got := s.lease(backend.Lease{Key: "k", Start: start, TTL: time.Minute}); got != want {
		t.Errorf("TTL %v, tokens %d to %d; want %v, 4 to 5", got.TTL, got.First, got.Token, want.TTL)
	}
}
