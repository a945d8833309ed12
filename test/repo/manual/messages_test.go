package manual_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// messagePattern matches the beginning of each error text and log message in source code.
var messagePattern = regexp.MustCompile(`(?:errors\.New|fmt\.Errorf)\("([a-z][^"]+)|"(distmutex: [a-z][^"]+)`)

// undocumentedMessages lists the beginnings of the messages that need no row in
// doc/troubleshooting.md, grouped by reason.
var undocumentedMessages = []string{
	// These are only prefixes of another error.
	"identify %s", "declare %s new", "mutex: ", "no token was drawn", "another goroutine is waiting for the server",
	"a Renew through all layers", "distmutex: lock not ", "distmutex: lock lost", "distmutex: a lock can't be acquired",
	"distmutex: the lock servers were not declared new",
	"distmutex: the lock server is unavailable", "distmutex: the lock server is full", "distmutex: a job's lock",
	"distmutex: a release has failed", "distmutex: a call has bypassed", "distmutex: processes disagree",
	"distmutex: the backend has panicked", "distmutex: work that needs a lock",
	// No call of package mutex returns these messages.
	"the lock server did not answer in time", "unexpected data from the server", "the backend panicked", "collecting starts again",
	"the record has changed", "no listener is ready", "the endpoint answers no single keep-alive", "requests of this kind have failed",
	"another client has taken over the sweep", "the lease is to be repeated outside its batch",
	"the lease was granted for other options",
	// These messages already tell the user what to do.
	"a quarantine ", "the sentinels refuse the login",
	"the database is in memory", "notifications do not arrive", "the connection does not commit",
	"semaphore %q: another process allows", "its key has no expiry", "the user needs the right +scan", "the user may not read all",
	"the server speaks TLS", "the server does not speak TLS", "the server is not part of a cluster", "the server is not a sentinel",
	"the server hangs up (if", "the server does not answer (if", "the server wants a password", "the lock's keys arrive in different slots",
	"the server is a sentinel", "the server is a node of a cluster", "the server is a replica", "the server is too old",
	"too few nodes answer to tell whether the token", "a proxy closes the connection at HELLO", "a statement that was given up may go on",
	// These messages name a cause whose remedy is obvious.
	"distmutex: can't reach the lock server", "the server was replaced or emptied each time", "the ListenFunc returned", "no table",
	"the file of the database was deleted", "the server is read-only", "the API server does not accept the credentials",
	"all servers of the Ring are down", "the test has stopped the store", "nobody holds it", "runtime.Goexit was called",
	// These messages say what is wrong with a URL.
	"is neither true nor false", "is not a valid ", "contradicts another parameter",
	"is not the URL of one server", "does not begin with redis", "has a path, a database", "has a malformed list of hosts",
	"does not name the primary", "has an option that selects replicas", "the sentinels know no primary",
	"is not separated from the one before",
	// These messages say that a call came after Close, or that the context of Close ended.
	"session closed", "the backend is closed", "the quorum is closed",
	"close session", "closing a quorum", "close %s: calls are still in progress",
	// These messages say what is wrong with a backend, store or token source that the user has
	// written.
	"a Swap with a wrong version must return", "the store returned a ", "it does not keep tokens", "the number of its results is wrong",
	"the two stores don't agree on a token", "the source gave", "the lease was not valid any more when its token",
	// These messages are informational, and report no problem.
	"recovered", "distmutex: a fault is over", "distmutex: node in use again", "distmutex: a lock server is in use again",
	"distmutex: waiters get notifications again", "distmutex: the server lets scripts publish again",
	"distmutex: hold ended", "distmutex: lock acquired", "distmutex: lock renewed", "distmutex: lock released", "distmutex: lock revoked",
}

// Each message that doc/troubleshooting.md quotes must exist in the source. Each message in the
// source must be on that page or in undocumentedMessages.
func TestTroubleshootingPageMatchesErrorMessages(t *testing.T) {
	page := readPages(t)["doc/troubleshooting.md"]
	var rows []string
	for _, m := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|").FindAllStringSubmatch(page, -1) {
		rows = append(rows, m[1])
	}
	all := readSourceText(t, "backend") + readSourceText(t, "mutex") + readSourceText(t, "fencing") + readSourceText(t, "retry") + readSourceText(t, "telemetry") +
		readSourceText(t, "internal/wake") + readSourceText(t, "internal/limit")
	for _, row := range rows {
		if !strings.Contains(all, row) {
			t.Errorf("no message has the words of the page: %s", row)
		}
	}
	messages := messagePattern.FindAllStringSubmatch(all, -1)
	if len(rows) < 20 || len(messages) < 10 {
		t.Errorf("%d rows and %d messages were found; were the page and the code read correctly?", len(rows), len(messages))
	}
	unused := slices.Clone(undocumentedMessages)
	for _, m := range messages {
		text := m[1] + m[2]
		// A one-word entry on the page, such as "closed", must match a whole message. Longer
		// entries may match a part.
		listed := func(row string) bool { return text == row || strings.Contains(row, " ") && strings.Contains(text, row) }
		begins := func(s string) bool { return strings.HasPrefix(text, s) }
		if slices.ContainsFunc(rows, listed) {
			continue
		}
		if !slices.ContainsFunc(undocumentedMessages, begins) {
			t.Errorf("a message is neither on the page nor in undocumentedMessages: %s", text)
		}
		unused = slices.DeleteFunc(unused, begins)
	}
	for _, s := range unused {
		t.Errorf("undocumentedMessages has an entry for a message that is gone, or has a row: %s", s)
	}
}

// readSourceText returns the text of all Go and Lua files below folder, except tests.
func readSourceText(t *testing.T, folder string) string {
	var all strings.Builder
	err := filepath.WalkDir(filepath.Join(repoRoot, folder), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasSuffix(path, "_test.go") || !slices.Contains([]string{".go", ".lua"}, filepath.Ext(path)) {
			return err
		}
		text, err := os.ReadFile(path)
		all.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}
