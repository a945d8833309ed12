package command

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
)

// holdsVariable lists the holds under which a process runs, as a URL query: key=token&key=token. A
// reader has no token, so its value is readerPrefix followed by its process ID. Nested dmutex
// processes must agree on this format.
const holdsVariable = "DMUTEX_HOLDS"

const readerPrefix = "reader-"

// holdTokens maps keys to the tokens of their holds.
type holdTokens struct{ url.Values }

// outerHolds returns the holds of the dmutex processes that have started this one. Some may have
// ended since.
func outerHolds() holdTokens {
	// Ignore the error, since ParseQuery still returns the well-formed pairs.
	values, _ := url.ParseQuery(os.Getenv(holdsVariable))
	return holdTokens{values}
}

// holdsLock reports whether one of these holds currently owns the lock that s describes. Such a
// hold can't end while its job waits, so waiting for the lock would deadlock.
func (h holdTokens) holdsLock(s lockStatus) bool {
	return s.Held && !s.Parked &&
		(h.hasLiveReader(s.Name) || s.Readers == 0 && slices.Contains(h.Values[s.Name], strconv.FormatInt(int64(s.Token), 10)))
}

// hasLiveReader reports whether one of the holds is a reader of key whose process still runs.
func (h holdTokens) hasLiveReader(key string) bool {
	return slices.ContainsFunc(h.Values[key], func(value string) bool {
		id, isReader := strings.CutPrefix(value, readerPrefix)
		pid, err := strconv.Atoi(id)
		return isReader && err == nil && pid > 0 && processExists(pid)
	})
}

// processExists reports whether a process exists. On Windows, os.FindProcess fails for a missing
// process. Elsewhere, sending signal 0 does.
func processExists(pid int) bool {
	p, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	defer p.Release()
	return !errors.Is(p.Signal(syscall.Signal(0)), os.ErrProcessDone)
}

// jobEnvironment returns the environment of a job. It removes the variables of an outer dmutex,
// since most programs read the first value if a variable occurs twice.
func (r *lockRequest) jobEnvironment(g grant) []string {
	all := outerHolds()
	own := []string{"DMUTEX_NAME=" + r.name, "DMUTEX_EXPIRES=" + strconv.FormatInt(g.Until().Unix(), 10)}
	if r.shared {
		all.Add(g.key, readerPrefix+strconv.Itoa(os.Getpid()))
	} else {
		token := strconv.FormatInt(int64(g.token), 10)
		all.Add(g.key, token)
		own = append(own, "DMUTEX_TOKEN="+token)
	}
	own = append(own, holdsVariable+"="+all.Encode())
	if r.slots > 0 {
		own = append(own, "DMUTEX_SLOT="+strconv.Itoa(g.slot))
	}
	return append(slices.DeleteFunc(os.Environ(), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return slices.Contains([]string{"DMUTEX_NAME", "DMUTEX_TOKEN", "DMUTEX_EXPIRES", "DMUTEX_SLOT", holdsVariable}, name)
	}), own...)
}

// warnOfMisspeltVariables warns of each variable that differs from a dmutex variable only in case
// or underscores. With such a mistake, a job can take different locks from its peers. It does not
// warn of other unknown names, which may belong to the user's script.
func warnOfMisspeltVariables() {
	letters := func(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "_", "")) }
	for _, pair := range os.Environ() {
		name, value, _ := strings.Cut(pair, "=")
		for _, meant := range []string{backends.BackendVariable, backends.MoveToVariable, backends.PasswordVariable} {
			// Windows ignores case in variable names, so dmutex may read this variable although its
			// name differs from meant.
			isRead := os.Getenv(meant) == value
			if letters(name) == letters(meant) && !isRead {
				printMessage(fmt.Sprintf("the variable %s has no effect: write %s", name, meant))
			}
		}
	}
}
