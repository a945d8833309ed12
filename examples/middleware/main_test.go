package main

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// wantOutput is the expected output, without the times. OWN stands for the token of the backend
// that the flags choose.
const wantOutput = `1. Retry and telemetry, over a backend that has its own tokens
   network: loses the store's first reply
   holder:  writes the report with token OWN
   span:    acquire lock: ok, token OWN
   span:      acquire attempt: failed: the reply was lost
   span:      acquire attempt: ok, token OWN
   span:      hold lock: ok, token OWN
   span:    release lock: ok, token OWN
2. No middleware, on a backend without tokens
   holder:  writes the report without a token
3. Retry, telemetry and fencing, over a backend without tokens
   network: loses the store's first reply
   holder:  writes the report with token 1001
   span:    acquire lock: ok, token 1001
   span:      acquire attempt: failed: the reply was lost
   span:      acquire attempt: ok, token 1001
   span:      hold lock: ok, token 1001
   span:    release lock: ok, token 1001
`

func TestEachLayerActsInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { checkOutput(t, "") })
}

func TestEachLayerActsOnAQuorum(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		checkOutput(t, strings.Join(redistest.Addrs(redistest.Start(t, f, 3)), ","))
	})
}

func checkOutput(t *testing.T, servers string) {
	t.Helper()
	var out bytes.Buffer
	if err := run(t.Context(), &out, servers, true); err != nil {
		t.Fatalf("%v, after\n%s", err, &out)
	}
	own := regexp.MustCompile(`with token ([1-9]\d*)`).FindStringSubmatch(out.String())
	if own == nil {
		t.Fatalf("no holder has a token:\n%s", &out)
	}
	got := regexp.MustCompile(` +[\d.]+ ms  `).ReplaceAllString(out.String(), ": ")
	if want := strings.ReplaceAll(wantOutput, "OWN", own[1]); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
