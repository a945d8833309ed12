package command

import (
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

// The headings under which the help lists flags.
const (
	waitingHeading = "How to wait"
	holdingHeading = "How long the lock lasts"
	backendHeading = "Where the locks are"
)

func backendFlags(f *backends.Flags) []cli.Flag {
	file := func(name string, to *string, usage string) cli.Flag {
		return &cli.StringFlag{
			Name: name, Category: backendHeading, Usage: usage, Destination: to, TakesFile: true,
			Validator: func(path string) error {
				// Reject an empty path, so that an unset shell variable can't silently select
				// different locks.
				if path == "" {
					return errors.New("it names no file")
				}
				return nil
			},
		}
	}
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "backend", Category: backendHeading, Destination: &f.URLs,
			Usage: "the `URL` of the locks: redis://HOST, postgres://HOST/DATABASE, mysql://HOST/DATABASE, sqlite:FILE, " +
				"kubernetes://NAMESPACE, etcd://HOST/PREFIX (etcd://HOST//locks for the prefix /locks) or s3://BUCKET/PREFIX; repeat the flag for each node of a Redis quorum (default: $" + backends.BackendVariable + ", or a config file)",
		},
		file("config", &f.Config, "a `FILE` with a line \"backend = URL\" for each lock server"),
		&cli.BoolFlag{
			Name: "local", Category: backendHeading, Destination: &f.Local,
			Usage: "use file locks of this user on this machine, without a server",
		},
		&cli.StringSliceFlag{
			Name: "move-to", Category: backendHeading, Destination: &f.MoveTo,
			Usage: "take each lock in a new store too, while you move there: its `URL`, repeated for a quorum, or its config file, " +
				"which can give it a password and certificates (default: $" + backends.MoveToVariable + ")",
		},
		file("password-file", &f.PasswordFile, "a `FILE` with the password for URLs that have none (default: $"+backends.PasswordVariable+")"),
		file("cacert", &f.CACert, "a `FILE` with the certificate authorities to trust instead of the system's"),
		file("cert", &f.Cert, "a `FILE` with the client's certificate"),
		file("key", &f.Key, "a `FILE` with the private key of --cert"),
	}
}

func jsonFlag(to *bool) cli.Flag {
	return &cli.BoolFlag{Name: "json", Usage: "print a JSON object on each line, for programs", Destination: to}
}

// timeFlag is a flag whose value text.ParseDuration parses.
type timeFlag = cli.FlagBase[time.Duration, cli.NoConfig, timeValue]

type timeValue struct{ to *time.Duration }

func (timeValue) Create(initial time.Duration, to *time.Duration, _ cli.NoConfig) cli.Value {
	*to = initial
	return timeValue{to}
}

func (timeValue) ToString(d time.Duration) string { return d.String() }
func (v timeValue) String() string                { return v.to.String() }
func (v timeValue) Get() any                      { return *v.to }

func (v timeValue) Set(s string) (err error) {
	if *v.to, err = text.ParseDuration(s); err == nil && *v.to < 0 {
		return errors.New("a time can't be negative")
	}
	return err
}

func slotsFlag(to *int, usage string) cli.Flag {
	return &cli.IntFlag{
		Name: "slots", Usage: usage, Destination: to, HideDefault: true,
		Config: cli.IntegerConfig{Base: 10}, // 010 is not octal
		Validator: func(n int) error {
			if n < 1 || n > maxSlots {
				return fmt.Errorf("there are 1 to %d slots", maxSlots)
			}
			return nil
		},
	}
}
