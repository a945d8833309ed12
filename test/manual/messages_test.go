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

// message finds the beginning of each error and each line of the log.
var message = regexp.MustCompile(`(?:errors\.New|fmt\.Errorf)\("([a-z][^"]+)|"(distmutex: [a-z][^"]+)`)

// needNoRow are the beginnings of messages that call for no action.
var needNoRow = []string{
	// They only stand before another error.
	"identify %s", "declare %s new", "mutex: ",
	// No call returns them.
	"the lock server did not answer in time", "unexpected data from the server", "the backend panicked", "no token is left", "collecting starts again", "runtime.Goexit was called",
	"the record has changed", "no listener is ready", "the endpoint answers no single keep-alive", "requests of this kind have failed",
	"another client has taken over the sweep",
	// They say what to do, or what is wrong with a store of one's own.
	"search_path names no schema", "a Swap with a wrong version must return", "the store returned a page whose Next",
	// All is well.
	"recovered", "distmutex: a fault is over", "distmutex: node in use again", "distmutex: hold ended", "distmutex: lock acquired",
	"distmutex: lock renewed", "distmutex: lock released", "distmutex: lock revoked",
}

// doc/troubleshooting.md lists every message of the library in the code's own words, and no other.
func TestTroubleshootingHasTheMessagesOfTheCode(t *testing.T) {
	page := pages(t)["doc/troubleshooting.md"]
	var rows []string
	for _, m := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|").FindAllStringSubmatch(page, -1) {
		rows = append(rows, m[1])
	}
	all := code(t, "backend") + code(t, "mutex") + code(t, "fencing") + code(t, "retry") + code(t, "telemetry")
	for _, row := range rows {
		if !strings.Contains(all, row) {
			t.Errorf("no message has the words of the page: %s", row)
		}
	}
	messages := message.FindAllStringSubmatch(all, -1)
	if len(rows) < 20 || len(messages) < 10 {
		t.Errorf("%d rows and %d messages were found; were the page and the code read correctly?", len(rows), len(messages))
	}
	for _, m := range messages {
		text := m[1] + m[2]
		// A row of one word, such as "closed", does not stand for every message that has it.
		listed := func(row string) bool { return text == row || strings.Contains(row, " ") && strings.Contains(text, row) }
		if !slices.ContainsFunc(rows, listed) && !slices.ContainsFunc(needNoRow, func(s string) bool { return strings.HasPrefix(text, s) }) {
			t.Errorf("the page lacks a message: %s", text)
		}
	}
}

// code is the text of a folder's programs and scripts, without tests.
func code(t *testing.T, folder string) string {
	var all strings.Builder
	err := filepath.WalkDir(filepath.Join(root, folder), func(path string, d fs.DirEntry, err error) error {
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
