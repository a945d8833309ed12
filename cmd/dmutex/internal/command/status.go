package command

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

func statusCommand() *cli.Command {
	var flags backends.Flags
	var asJSON bool
	var slots int
	return &cli.Command{
		Name:      "status",
		Usage:     "say who has a lock",
		UsageText: "dmutex status [options] NAME...",
		Description: "Prints a line for each NAME: whether the lock is free, or who has it, since when, and how many wait " +
			"for it. A holder is known by name when it has had the lock for a second; of readers one at most is named, " +
			"and none on SQL, Kubernetes and S3. The line may also say:\n\n" +
			"   N readers  processes share the lock, as with dmutex run --shared\n" +
			"   parked     it needs no process: --min-hold or dmutex acquire keeps it\n" +
			"   revoked    its holder has lost it, and others get it when the time is over\n\n" +
			"In JSON these are readers, parked and blocked.",
		Flags: append(backendFlags(&flags), jsonFlag(&asJSON), slotsFlag(&slots, "print a line for each of the `N` slots of NAME")),
		Action: func(ctx context.Context, c *cli.Command) error {
			if !c.Args().Present() {
				return exitErrorf(codeUsage, "name a lock, or use dmutex list")
			}
			return withReadOnlySession(ctx, flags, func(s *session) error {
				for _, name := range c.Args().Slice() {
					all, err := inspectAll(ctx, s, keysOf(name, slots))
					if err != nil {
						return err
					}
					for _, st := range all {
						st.SlotsHeld = slots == 0 && !st.Held && slotsHeld(ctx, s, name)
						if err := st.print(c.Root().Writer, asJSON); err != nil {
							return err
						}
					}
				}
				return nil
			})
		},
	}
}

// lockStatus is the state of a lock. Programs parse both its JSON and its text form, so only add to
// them, and change nothing that exists.
type lockStatus struct {
	Name  string        `json:"name"`
	Held  bool          `json:"held"`
	Token backend.Token `json:"token,omitempty"`

	// LeftMS is the time until the lock expires, in milliseconds: the rest of the parking time for
	// a parked lock, or else the rest of the term, which each renewal restarts.
	LeftMS int64 `json:"left_ms,omitempty"`

	Endless bool            `json:"endless,omitempty"` // the key has no expiry
	Waiting *int            `json:"waiting,omitempty"` // absent if unknown
	Holder  *backend.Holder `json:"holder,omitempty"`  // absent if unknown
	Parked  bool            `json:"parked,omitempty"`  // the lock needs no renewal

	// Readers is the number of processes that share the lock. Holder is one of them.
	Readers int `json:"readers,omitempty"`

	// SlotsHeld means that the lock is free, but a semaphore with the same name has slots that are
	// held.
	SlotsHeld bool `json:"slots_held,omitempty"`

	// Leftovers is the number of nodes on which a free lock is still parked.
	Leftovers int `json:"leftovers,omitempty"`

	// Blocked means that the lock was revoked, and nobody gets it for LeftMS.
	Blocked bool `json:"blocked,omitempty"`

	// Revoked means that this dmutex revoke has revoked the lock. The other fields show the state
	// before that.
	Revoked bool `json:"revoked,omitempty"`

	// Error is set if dmutex watch can't reach the server. Only Name is known then.
	Error string `json:"error,omitempty"`

	// Time is when dmutex watch saw this state.
	Time time.Time `json:"time,omitzero"`
}

func newStatus(name string, seen backend.Inspection) lockStatus {
	s := lockStatus{
		Name: name, Held: seen.Held, Token: seen.Token, LeftMS: seen.Left.Milliseconds(), Endless: seen.Endless,
		Holder: seen.Holder, Parked: seen.Parked, Leftovers: seen.Leftovers, Blocked: seen.Revoked, Readers: seen.Readers,
	}
	if seen.Held && seen.Waiting >= 0 {
		s.Waiting = &seen.Waiting
	}
	return s
}

func inspectLock(ctx context.Context, s *session, name string) (lockStatus, error) {
	seen, err := s.Inspect(ctx, name)
	return newStatus(name, seen), err
}

func inspectAll(ctx context.Context, s *session, names []string) (all []lockStatus, err error) {
	for _, name := range names {
		st, err := inspectLock(ctx, s, name)
		if err != nil {
			return nil, err
		}
		all = append(all, st)
	}
	return all, nil
}

// slotsHeld reports whether any slot of the semaphore name is held. Errors count as "not held",
// since a user may have rights only for name itself.
//
// It checks every slot that dmutex run can take: a holder may have any slot, and a slot kept by
// --min-hold has no process to announce it. It uses List only if the store can't Probe, since List
// reads all keys on Redis.
func slotsHeld(ctx context.Context, s *session, name string) bool {
	// A running process that uses slots holds the key with the suffix #n1.
	keys := append([]string{name + "#n1"}, keysOf(name, maxSlots)...)
	if stamps, err := backend.Resolve(s.backend).Probe(ctx, keys); err == nil {
		return slices.ContainsFunc(stamps, func(stamp backend.Stamp) bool { return stamp != 0 })
	}
	var held atomic.Bool
	var all sync.WaitGroup
	all.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, slotsListTimeout)
		defer cancel()
		found, _ := s.List(ctx, name+"#")
		if slices.ContainsFunc(found, func(l backend.Listing) bool { return l.Held && slices.Contains(keys, l.Key) }) {
			held.Store(true)
		}
	})
	// Also inspect the first few keys directly. List may fail, and even if it succeeds, it omits
	// holds younger than a second.
	for _, key := range keys[:9] {
		all.Go(func() {
			if seen, err := s.Inspect(ctx, key); err == nil && seen.Held {
				held.Store(true)
			}
		})
	}
	all.Wait()
	return held.Load()
}

// slotsListTimeout limits the List call in slotsHeld, which is slow on a large Redis cluster.
const slotsListTimeout = 3 * time.Second

// print prints one line. The error is an *exitError.
func (s lockStatus) print(w io.Writer, asJSON bool) error {
	if asJSON {
		return exitForWriteError(text.WriteJSON(w, s))
	}
	line := s.Name + "  " + s.String()
	if !s.Time.IsZero() {
		line = s.Time.Format(time.TimeOnly) + "  " + line
	}
	_, err := fmt.Fprintln(w, text.Escape(line))
	return exitForWriteError(err)
}

// fingerprint returns a string that changes when the lock changes hands, but not as time passes.
func (s lockStatus) fingerprint() string {
	return fmt.Sprint(s.Held, s.Token, s.Holder != nil, s.Parked, s.Blocked, s.Readers, s.Leftovers, s.Error)
}

func (s lockStatus) timeLeft() time.Duration {
	return (time.Duration(s.LeftMS) * time.Millisecond).Round(time.Second)
}

// holderName describes a holder, and leaves out unknown parts: a client-go leader has only a label.
func holderName(h *backend.Holder) string {
	name := cmp.Or(h.Label, h.Process, "a program")
	if h.PID != 0 {
		name += fmt.Sprintf(" (process %d)", h.PID)
	}
	if h.Host != "" {
		name += " on " + h.Host
	}
	return name
}

// describeHolders says who has the lock, or returns "" if that is not known.
func (s lockStatus) describeHolders() string {
	var who string
	if h := s.Holder; h != nil {
		if who = holderName(h); !h.Since.IsZero() {
			who += " since " + h.Since.Local().Format(time.DateTime)
		}
	}
	switch readers := pluralize(s.Readers, "reader"); {
	case s.Readers == 0:
		return who
	case who == "":
		return readers
	case s.Readers == 1:
		return readers + ": " + who
	default:
		return readers + ", among them " + who
	}
}

// String describes the state. It does not escape the holder's text.
func (s lockStatus) String() string {
	switch {
	case s.Error != "":
		return "not known: " + s.Error
	case !s.Held && s.Leftovers > 0 && s.Revoked:
		return fmt.Sprintf("free, and removed from the %s on which it was still parked", pluralize(s.Leftovers, "node"))
	case !s.Held && s.Leftovers > 0:
		return fmt.Sprintf("free, but still parked on %s: dmutex revoke removes that", pluralize(s.Leftovers, "node"))
	case !s.Held && s.Revoked: // the hold was revoked by its token, and nothing else is known
		return fmt.Sprintf("revoked; it was the hold with token %d", s.Token)
	case !s.Held && s.SlotsHeld:
		return "free, but slots of that name are held: dmutex list shows them"
	case !s.Held:
		return "free"
	case s.Endless:
		return "held for ever: the key has no expiry, and must be deleted by hand once its holder is stopped"
	}
	words := []string{"held"}
	if s.Revoked {
		words[0] = "revoked; it was held"
	}
	if who := s.describeHolders(); who != "" {
		words = append(words, "by "+who)
	}
	left := fmt.Sprintf("for another %v", s.timeLeft())
	if !s.Blocked && !s.Parked {
		left += " unless renewed"
	}
	words = append(words, left)
	if s.Waiting != nil && *s.Waiting > 0 {
		words = append(words, fmt.Sprintf("while %d wait", *s.Waiting))
	}
	if s.Parked {
		words = append(words, "parked")
	}
	if s.Blocked && !s.Revoked {
		words = append(words, "revoked")
	}
	return strings.Join(words, ", ")
}

func pluralize(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}
