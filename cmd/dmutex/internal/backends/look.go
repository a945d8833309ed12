package backends

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/bypass"
)

// autoCreatingTarget is a target that creates a table, a file, a folder or the record of Redis's guard
// on first use. Read-only commands call openExisting, which creates nothing. Otherwise the user who
// ran such a command would own what was created, or a Redis server could not be declared new. The
// other targets write nothing for Inspect and List.
type autoCreatingTarget interface {
	// openExisting returns a backend that serves Inspect and List without creating anything.
	openExisting(ctx context.Context, log *slog.Logger) (*readOnlyBackend, error)
}

// OpenToLook opens the backend read-only, for Inspect and List, and creates nothing. If the table,
// file or folder is missing, the backend reports all locks as free, and calls say once with a
// notice.
func (c Config) OpenToLook(ctx context.Context, say func(string)) (Backend, error) {
	log := slog.New(slog.DiscardHandler)
	return c.open(ctx, func(t target) (Backend, error) {
		creates, ok := t.(autoCreatingTarget)
		if !ok {
			return t.open(ctx, log)
		}
		o, err := creates.openExisting(ctx, log)
		if err != nil {
			return nil, err
		}
		o.notify = say
		return o, nil
	})
}

// readOnlyBackend serves Inspect and List. It treats a store that does not exist yet as empty.
type readOnlyBackend struct {
	_ bypass.Safe
	Backend
	path  string // the file or folder of the locks, if they have one
	table string // the locks' table as messages describe it, if there is a table

	notify     func(string)
	notifyOnce sync.Once
}

func (o *readOnlyBackend) Unwrap() backend.Backend { return o.Backend }

func (o *readOnlyBackend) Inspect(ctx context.Context, key string) (seen backend.Inspection, err error) {
	if err := backend.ValidateKey(key); err != nil {
		return seen, err
	}
	err = o.readUnlessMissing(func() error {
		seen, err = backend.Resolve(o.Backend).Inspect(ctx, key)
		return err
	})
	return seen, err
}

func (o *readOnlyBackend) List(ctx context.Context, prefix string) (all []backend.Listing, err error) {
	if err := backend.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	err = o.readUnlessMissing(func() error {
		all, err = backend.Resolve(o.Backend).List(ctx, prefix)
		return err
	})
	return all, err
}

// readUnlessMissing calls read and returns its error. If the store's file, folder or table does not
// exist yet, it returns nil instead, and tells the user once.
func (o *readOnlyBackend) readUnlessMissing(read func() error) error {
	missing := o.path
	if o.path == "" || !isMissing(o.path) {
		if err := read(); !errors.Is(err, sqldb.ErrNoTable) {
			return err
		}
		missing = o.table
	}
	o.notifyOnce.Do(func() { o.notify(fmt.Sprintf("no lock has been taken here yet: %s does not exist", missing)) })
	return nil
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}
