package command

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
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
			"for it. A holder is known by name when it has had the lock for a second.",
		Flags: append(backendFlags(&flags), jsonFlag(&asJSON), slotsFlag(&slots, "print a line for each of the `N` slots of NAME")),
		Action: func(ctx context.Context, c *cli.Command) error {
			if !c.Args().Present() {
				return failed(codeUsage, "name a lock, or use dmutex list")
			}
			return withOnlooker(ctx, flags, func(s *session) error {
				for _, name := range c.Args().Slice() {
					all, err := inspectAll(ctx, s, keysOf(name, slots))
					if err != nil {
						return err
					}
					for _, st := range all {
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

// status is the state of a lock. Programs read its JSON and its line: add to them, and change nothing.
type status struct {
	Name      string          `json:"name"`
	Held      bool            `json:"held"`
	Token     backend.Token   `json:"token,omitempty"`
	LeftMS    int64           `json:"left_ms,omitempty"`   // of the term, which each renewal restarts, or of the park
	Endless   bool            `json:"endless,omitempty"`   // the key has no expiry
	Waiting   *int            `json:"waiting,omitempty"`   // absent if unknown
	Holder    *backend.Holder `json:"holder,omitempty"`    // absent if unknown
	Parked    bool            `json:"parked,omitempty"`    // the lock needs no renewal
	Leftovers int             `json:"leftovers,omitempty"` // the nodes that still have a free lock parked
	Blocked   bool            `json:"blocked,omitempty"`   // the lock was revoked, and nobody gets it for LeftMS
	Revoked   bool            `json:"revoked,omitempty"`   // by this call of revoke; the rest is the state before it
	Error     string          `json:"error,omitempty"`     // watch can't reach the server; only Name is known
	Time      time.Time       `json:"time,omitzero"`       // when watch saw this state
}

func newStatus(name string, seen backend.Inspection) status {
	s := status{
		Name: name, Held: seen.Held, Token: seen.Token, LeftMS: seen.Left.Milliseconds(), Endless: seen.Endless,
		Holder: seen.Holder, Parked: seen.Parked, Leftovers: seen.Leftovers, Blocked: seen.Revoked,
	}
	if seen.Held && seen.Waiting >= 0 {
		s.Waiting = &seen.Waiting
	}
	return s
}

func inspect(ctx context.Context, s *session, name string) (status, error) {
	seen, err := s.Inspect(ctx, name)
	return newStatus(name, seen), err
}

func inspectAll(ctx context.Context, s *session, names []string) (all []status, err error) {
	for _, name := range names {
		st, err := inspect(ctx, s, name)
		if err != nil {
			return nil, err
		}
		all = append(all, st)
	}
	return all, nil
}

// print prints one line. The error is an *exit.
func (s status) print(w io.Writer, asJSON bool) error {
	if asJSON {
		return printed(text.WriteJSON(w, s))
	}
	line := s.Name + "  " + s.String()
	if !s.Time.IsZero() {
		line = s.Time.Format(time.TimeOnly) + "  " + line
	}
	_, err := fmt.Fprintln(w, text.Escape(line))
	return printed(err)
}

// identity changes when the lock changes hands, and not as time passes.
func (s status) identity() string {
	return fmt.Sprint(s.Held, s.Token, s.Holder != nil, s.Parked, s.Leftovers, s.Error)
}

func (s status) left() time.Duration {
	return (time.Duration(s.LeftMS) * time.Millisecond).Round(time.Second)
}

func holderName(h *backend.Holder) string {
	return fmt.Sprintf("%s (process %d) on %s", cmp.Or(h.Label, h.Process), h.PID, h.Host)
}

// String describes the state. It does not escape the holder's text.
func (s status) String() string {
	switch {
	case s.Error != "":
		return "not known: " + s.Error
	case !s.Held && s.Leftovers > 0 && s.Revoked:
		return fmt.Sprintf("free, and removed from the %s on which it was still parked", nodes(s.Leftovers))
	case !s.Held && s.Leftovers > 0:
		return fmt.Sprintf("free, but still parked on %s: dmutex revoke removes that", nodes(s.Leftovers))
	case !s.Held:
		return "free"
	case s.Endless:
		return "held for ever: the key has no expiry, and must be deleted by hand"
	}
	words := []string{"held"}
	if s.Revoked {
		words[0] = "revoked; it was held"
	}
	if h := s.Holder; h != nil {
		words = append(words, fmt.Sprintf("by %s since %s", holderName(h), h.Since.Local().Format(time.DateTime)))
	}
	words = append(words, fmt.Sprintf("for another %v unless renewed", s.left()))
	if s.Waiting != nil && *s.Waiting > 0 {
		words = append(words, fmt.Sprintf("while %d wait", *s.Waiting))
	}
	if s.Parked {
		words = append(words, "parked")
	}
	return strings.Join(words, ", ")
}

func nodes(n int) string {
	if n == 1 {
		return "1 node"
	}
	return fmt.Sprint(n, " nodes")
}
