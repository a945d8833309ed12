package interop

import (
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

type unseenWriterSetup struct{ writerMode, readerMode, aclRule string }

var unseenWriterSetups = map[string]unseenWriterSetup{
	"plain":                {"plain", "default", "+pubsub"},
	"plain without pubsub": {"plain", "default", "-pubsub"},
	"polling":              {"polling", "gaps", "+pubsub"},
	"plain polling":        {"plain polling", "gaps", "+pubsub"},
}

// In these modes, writers of earlier distmutex versions store nothing while they wait, so readers
// can't see them. Readers of commit 8b9103b don't starve such writers, so current readers must not
// starve them either. If the writers only poll, the readers have to set Options.Gaps.
func TestReadersDoNotStarveOldWritersThatDoNotQueue(t *testing.T) {
	effort.Full(t, "released clients beside today's")
	released := func(commit string) string { return commandOutput(t, ".", "../../../scripts/released.sh", commit) }
	readers := map[string]string{"today's": "../../.."}
	commits := []string{"f9e81ba"}
	if effort.IsLong() {
		readers["8b9103b's"] = released("8b9103b")
		commits = append(commits, "2d45637", "dd2b8bc", "8b9103b")
	}
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		for side, tree := range readers {
			for _, commit := range commits {
				for name, setup := range unseenWriterSetups {
					t.Run(fmt.Sprintf("%s readers/%s/%s", side, commit, name), func(t *testing.T) {
						checkUnseenWriter(t, f, compile(t, tree, "reader"), compile(t, released(commit), "client"), setup)
					})
				}
			}
		}
	})
}

func checkUnseenWriter(t *testing.T, f redistest.Flavour, readerProgram, writerProgram string, setup unseenWriterSetup) {
	servers := redistest.StartClocked(t, f, 1)
	if err := servers[0].FixedClock(); err != nil {
		t.Skipf("not checked: %v", err)
	}
	must(t, servers[0].Look().Do(t.Context(), "acl", "setuser", "default", setup.aclRule).Err())

	reads, writes := make(chan workerAnswer), make(chan workerAnswer, 1)
	reader := startClient(t, reads, "reading", readerProgram, setup.readerMode, servers)[0]
	reader.sendCommand("read")
	wantAnswer(t, reads, "admitted")
	writer := startClient(t, writes, "writing", writerProgram, setup.writerMode, servers)[0]
	writer.sendCommand("lock")

	// Keep reading until the writer gets the lock. While readers are admitted, move the server's
	// clock forward. While they are refused, to leave a gap for writers, let the clock run
	// normally. The writer polls and may miss a gap, so the time limit covers many gaps.
	for read := time.Duration(0); len(writes) == 0; {
		if read > 30*time.Minute {
			t.Fatalf("the writer has no turn in %v of reading", read)
		}
		reader.sendCommand("read")
		select {
		case a := <-reads:
			if a.verb == "admitted" {
				servers[0].MoveClock(time.Second)
				read += time.Second
			} else {
				time.Sleep(20 * time.Millisecond)
			}
		case <-time.After(time.Minute):
			t.Fatal("the reader does not answer")
		}
	}
	wantAnswer(t, writes, "held")
	reader.sendCommand("read")
	wantAnswer(t, reads, "refused")
}
