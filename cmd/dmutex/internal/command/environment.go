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

// outerVariable lists the holds under which a process runs, as a URL query: key=token&key=token.
// A reader has no token, so its value is readerMark and the ID of its process.
const outerVariable = "DMUTEX_HOLDS"

const readerMark = "reader-"

// holds has the tokens of holds, by key.
type holds struct{ url.Values }

// outerHolds returns the holds of the dmutex processes that have started this one. Some may have
// ended since.
func outerHolds() holds {
	values, _ := url.ParseQuery(os.Getenv(outerVariable)) // returns the pairs that are well-formed
	return holds{values}
}

// includes reports whether one of the holds has the lock now, and can't end while its job waits.
func (h holds) includes(s status) bool {
	return s.Held && !s.Parked &&
		(h.reads(s.Name) || s.Readers == 0 && slices.Contains(h.Values[s.Name], strconv.FormatInt(int64(s.Token), 10)))
}

// reads reports whether one of the holds is a reader of key that still runs.
func (h holds) reads(key string) bool {
	return slices.ContainsFunc(h.Values[key], func(value string) bool {
		id, isReader := strings.CutPrefix(value, readerMark)
		pid, err := strconv.Atoi(id)
		return isReader && err == nil && pid > 0 && runs(pid)
	})
}

// runs reports whether a process exists. On Windows, finding it is the test.
func runs(pid int) bool {
	p, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	defer p.Release()
	return !errors.Is(p.Signal(syscall.Signal(0)), os.ErrProcessDone)
}

// environment returns the environment of a job. It removes the variables of an outer dmutex, since
// most programs would read the first of two.
func (r *request) environment(g grant) []string {
	all := outerHolds()
	own := []string{"DMUTEX_NAME=" + r.name, "DMUTEX_EXPIRES=" + strconv.FormatInt(g.Until().Unix(), 10)}
	if r.shared {
		all.Add(g.key, readerMark+strconv.Itoa(os.Getpid()))
	} else {
		token := strconv.FormatInt(int64(g.token), 10)
		all.Add(g.key, token)
		own = append(own, "DMUTEX_TOKEN="+token)
	}
	own = append(own, outerVariable+"="+all.Encode())
	if r.slots > 0 {
		own = append(own, "DMUTEX_SLOT="+strconv.Itoa(g.slot))
	}
	return append(slices.DeleteFunc(os.Environ(), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return slices.Contains([]string{"DMUTEX_NAME", "DMUTEX_TOKEN", "DMUTEX_EXPIRES", "DMUTEX_SLOT", outerVariable}, name)
	}), own...)
}

// warnOfMisspeltVariables names each variable that differs from one of dmutex only in case or underscores.
// With such a mistake, a job can take other locks than its peers. Other names may belong to the user's script.
func warnOfMisspeltVariables() {
	letters := func(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "_", "")) }
	for _, pair := range os.Environ() {
		name, value, _ := strings.Cut(pair, "=")
		for _, meant := range []string{backends.BackendVariable, backends.MoveToVariable, backends.PasswordVariable} {
			isRead := os.Getenv(meant) == value // Windows ignores the case
			if letters(name) == letters(meant) && !isRead {
				say(fmt.Sprintf("the variable %s has no effect: write %s", name, meant))
			}
		}
	}
}
