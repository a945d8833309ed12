package history

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The events of one hold, in order. Each is written at once as one line, so that a killed process
// leaves a complete log.
const (
	Invoke = "invoke" // logged with the key, just before the lock is requested
	Grant  = "grant"  // logged with the token and the end of validity, just after the grant
	Refuse = "refuse" // logged with the class of the error, if the lock was not granted

	// Believe means that the holder checked its hold, at the event's time or later, and found it
	// valid. It is logged with the end of validity.
	Believe = "believe"

	Lose    = "lose"    // logged with the end of validity, just after the holder learned of a loss
	Release = "release" // logged with the end of validity, just before the release
	Done    = "done"    // logged with the outcome of the release
)

// Log writes events.
type Log struct {
	w     io.Writer
	clock Clock
}

// NewLog writes to w, each event with one Write.
func NewLog(w io.Writer, c Clock) *Log { return &Log{w, c} }

// Now returns the machine's time.
func (l *Log) Now() int64 { return l.clock.Now() }

// Of converts an instant to the machine's time, as Clock.Of does.
func (l *Log) Of(ask func() time.Time) int64 { return l.clock.Of(ask) }

// Add logs an event that happens now.
func (l *Log) Add(event, id string, fields ...any) { l.AddAt(l.clock.Now(), event, id, fields...) }

// AddAt logs an event that happened at an earlier instant.
func (l *Log) AddAt(at int64, event, id string, fields ...any) {
	line := fmt.Appendf(nil, "%d %s %s", at, event, id)
	for _, f := range fields {
		line = fmt.Appendf(line, " %v", f)
	}
	// A write error is ignored here, because Read detects a missing event.
	l.w.Write(append(line, '\n'))
}

// Hold is one attempt at a lock and its outcome. Times are in nanoseconds of the machine's clock,
// and zero for what did not happen.
type Hold struct {
	ID, Key  string
	Invoked  int64
	Returned int64 // when the holder saw the grant
	Refused  string
	Token    int64
	Until    int64 // the end of validity, as last reported to the holder
	Believed int64 // when the holder last checked the hold and found it valid
	Lost     int64
	Released int64
	Done     int64
	Outcome  string
	Killed   int64 // a time by which the killed process had ended
}

// Granted reports whether the attempt got the lock.
func (h Hold) Granted() bool { return h.Returned != 0 }

// Client returns the name of the holder's process, which includes its incarnation.
func (h Hold) Client() string { client, _, _ := strings.Cut(h.ID, "/"); return client }

// Worker returns the name of the worker that had the hold, without the incarnation of its process.
func (h Hold) Worker() string {
	client, rest, _ := strings.Cut(h.ID, "/")
	number, _, _ := strings.Cut(client, ".")
	worker, _, _ := strings.Cut(rest, ".")
	return number + "/" + worker
}

// End is when the holder stopped relying on the lock: at the end of validity at
// the latest.
func (h Hold) End() int64 {
	end := h.Until
	for _, t := range []int64{h.Lost, h.Released, h.Killed} {
		if t != 0 {
			end = min(end, t)
		}
	}
	return end
}

// Read assembles the events of a log into holds, in the order of the attempts. The last line of a
// killed process may be incomplete.
func Read(r io.Reader) ([]Hold, error) {
	holds := make(map[string]*Hold)
	var order []*Hold
	in := bufio.NewReader(r)
	for n := 1; ; n++ {
		line, err := in.ReadString('\n')
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
		f := strings.Fields(line)
		if len(f) < 4 {
			return nil, fmt.Errorf("line %d is no event: %q", n, line)
		}
		h := holds[f[2]]
		if h == nil {
			h = &Hold{ID: f[2]}
			holds[h.ID] = h
			order = append(order, h)
		}
		if err := h.applyEvent(f); err != nil {
			return nil, fmt.Errorf("line %d, %q: %w", n, line, err)
		}
	}
	all := make([]Hold, len(order))
	for i, h := range order {
		all[i] = *h
	}
	return all, nil
}

func (h *Hold) applyEvent(f []string) (err error) {
	number := func(s string) int64 {
		n, e := strconv.ParseInt(s, 10, 64)
		if e != nil {
			err = e
		}
		return n
	}
	at, event, arg := number(f[0]), f[1], f[3]
	if h.Invoked == 0 && event != Invoke {
		return fmt.Errorf("%s without %s", event, Invoke)
	}
	switch event {
	case Invoke:
		h.Invoked, h.Key = at, arg
	case Grant:
		if len(f) < 5 {
			return fmt.Errorf("a grant without its end")
		}
		h.Returned, h.Token, h.Until = at, number(arg), number(f[4])
	case Refuse:
		h.Refused = arg
	case Believe:
		h.Believed, h.Until = at, number(arg)
	case Lose:
		// Update Until only if the hold has not been released, since a holder no longer relies on a
		// released lock. Each suspension of the machine makes the logged end of validity appear
		// later, even for a hold that has ended.
		if h.Lost = at; h.Released == 0 {
			h.Until = number(arg)
		}
	case Release:
		h.Released, h.Until = at, number(arg)
	case Done:
		h.Done, h.Outcome = at, arg
	default:
		err = fmt.Errorf("an unknown event")
	}
	return err
}

// Grants returns the granted holds, sorted by the time at which the holder saw the grant.
func Grants(all []Hold) []Hold {
	granted := slices.DeleteFunc(slices.Clone(all), func(h Hold) bool { return !h.Granted() })
	slices.SortFunc(granted, func(a, b Hold) int { return cmp.Compare(a.Returned, b.Returned) })
	return granted
}
