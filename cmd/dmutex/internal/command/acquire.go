package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
	"github.com/distmutex/distmutex/mutex"
)

const credentialVariable = "DMUTEX_CREDENTIAL"

// acquireRequest contains the flags and arguments of dmutex acquire.
type acquireRequest struct {
	lockRequest
	duration time.Duration
	asJSON   bool
}

func acquireCommand() *cli.Command {
	var a acquireRequest
	return &cli.Command{
		Name:      "acquire",
		Usage:     "take a lock for a time, without a process that holds it",
		UsageText: "dmutex acquire --for TIME [options] NAME",
		Description: "Takes the lock NAME, prints a credential, and exits. The lock lasts until dmutex release gets that " +
			"credential, or until TIME is over. Nothing stops your work then, so choose a TIME that is longer than it can take. " +
			"Keep the credential secret. The exit codes are those of dmutex run.\n\n" +
			"   " + credentialVariable + "=$(dmutex acquire --for 30m deploy) || exit\n" +
			"   export " + credentialVariable + "\n" +
			"   ./migrate && ./deploy\n" +
			"   dmutex release",
		Flags: append([]cli.Flag{
			&timeFlag{Name: "for", Destination: &a.duration, HideDefault: true,
				Usage: "the `TIME` after which the lock ends unless it was released: 1s to 31d"},
			a.labelFlag(", such as the number of a pipeline"),
			jsonFlag(&a.asJSON),
		}, a.flags()...),
		Action: func(ctx context.Context, c *cli.Command) error {
			switch a.name = c.Args().First(); {
			case c.Args().Len() != 1 || !c.IsSet("for"):
				return exitErrorf(codeUsage, "write: %s", c.UsageText)
			case a.duration < time.Second || a.duration > backend.MaxPark:
				return exitErrorf(codeUsage, "--for takes a time from 1s to 31d, not %v", a.duration)
			}
			if err := a.validate(); err != nil {
				return err
			}
			return a.execute(ctx, c.Root().Writer)
		},
	}
}

// options returns the session's options. The TTL is at most the requested duration, since Export
// keeps a lock for at least one TTL.
func (a *acquireRequest) options(maxTTL time.Duration) (mutex.Options, error) {
	ttl := min(a.duration.Truncate(time.Millisecond), 10*time.Second, maxTTL)
	return mutex.Options{TTL: ttl, Label: a.label}, nil
}

func (a *acquireRequest) execute(ctx context.Context, w io.Writer) error {
	consequence := fmt.Sprintf("the lock %q was not taken", a.name)
	s, err := a.openSession(ctx, a.options, consequence)
	if err != nil {
		return err
	}
	defer s.close()
	if s.config.EndsWithProcess() {
		return exitErrorf(codeUsage, "a lock of this kind ends with its process, so acquire can't keep it: use dmutex run, or a lock server")
	}
	return a.withLock(ctx, s, catchTerminationSignals(), consequence, func(g grant) error {
		began := time.Now()
		credential, until, err := g.heldLock.(*mutex.Hold).Export(ctx, a.duration)
		if err != nil {
			return exitErrorf(codeUnreachable, "the lock %q could not be kept: %w", a.name, err)
		}
		// Check that the backend keeps the lock for the requested time. Tolerate a slightly shorter
		// time, since Export subtracts a margin for clock drift from the expiry that it returns.
		if lasts := until.Sub(began); lasts < a.duration-2*backend.Drift(a.duration) {
			err = exitErrorf(codeUsage, "this backend can't keep a lock for more than %v without a process: use dmutex run", lasts.Round(time.Second))
		} else if err = a.print(w, credential, g.token, until); err != nil {
			err = exitErrorf(codeUnreachable, "the credential could not be printed: %w", err)
		}
		// Release the lock on failure. The credential was not printed, so nobody else could do so.
		if err != nil {
			return errors.Join(err, releaseCredential(ctx, s, credential))
		}
		return nil
	})
}

func (a *acquireRequest) print(w io.Writer, c mutex.Credential, token backend.Token, until time.Time) error {
	if !a.asJSON {
		_, err := fmt.Fprintln(w, string(c))
		return err
	}
	return text.WriteJSON(w, struct {
		Name       string        `json:"name"`
		Token      backend.Token `json:"token"`
		Until      time.Time     `json:"until"`
		Credential string        `json:"credential"`
	}{a.name, token, until, string(c)})
}

func releaseCommand() *cli.Command {
	var flags backends.Flags
	return &cli.Command{
		Name:      "release",
		Usage:     "release a lock that dmutex acquire has taken",
		UsageText: "dmutex release [options]",
		Description: "Reads the credential from $" + credentialVariable + ", or else from standard input, and releases its lock. " +
			"The exit code is 76 if the lock has ended before: another process may have had it meanwhile.",
		Flags: backendFlags(&flags),
		Action: func(ctx context.Context, c *cli.Command) error {
			if c.Args().Present() {
				return exitErrorf(codeUsage, "release takes no arguments, since every user can read them: "+
					"put the credential into %s, or on standard input", credentialVariable)
			}
			credential, err := readCredential()
			if err != nil {
				return err
			}
			return withSession(ctx, flags, func(s *session) error {
				err := releaseCredential(ctx, s, credential)
				switch {
				case errors.Is(err, mutex.ErrLost):
					return exitErrorf(codeLost, "the lock has ended already: its time is over, it was released or revoked, or it is on other servers (%w)", err)
				case errors.Is(err, errors.ErrUnsupported):
					return exitErrorf(codeUsage, "the credential is not for this kind of backend: name the servers that dmutex acquire used")
				}
				return err
			})
		},
	}
}

func readCredential() (mutex.Credential, error) {
	credential := strings.TrimSpace(os.Getenv(credentialVariable))
	var err error
	if credential == "" && !isTerminal(os.Stdin) {
		credential, err = text.Read(os.Stdin)
		credential = strings.TrimSpace(credential)
	}
	if credential == "" {
		return "", exitErrorf(codeUsage, "there is no credential in %s or on standard input: %w", credentialVariable,
			cmp.Or(err, errors.New("dmutex acquire prints one")))
	}
	return mutex.Credential(credential), nil
}

func releaseCredential(ctx context.Context, s *session, c mutex.Credential) error {
	h, err := s.Import(ctx, c)
	if err != nil {
		return err
	}
	return h.Unlock(ctx)
}
