package redis

// A guarded node of a quorum records which lists of nodes are in use: see lists.go in package quorum.

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/redisclient"
)

// listsKey is the key of the record. It is part of the stored format.
const listsKey = "distmutex:1:lists\x00"

var listsScript = newScript(loadLua("lists"), replyForms{0: newForm(notOwned, textField)})

// ListedAs is plumbing for package quorum. It returns the node's address, or "" if its client shows
// none, and whether the node records lists.
func (b *Backend) ListedAs() (address string, ok bool) {
	switch {
	case !b.server.hasGuard(guard.Node):
		return "", false
	case b.server.Owned() || b.server.Single():
		return b.Name(), true
	}
	if address, _ := redisclient.Address(b.server.Redis); strings.ContainsAny(address, ":/") {
		return address, true
	}
	return "", true
}

// Register is plumbing for package quorum. It records that each list is in use for at least its life,
// and returns all lists in use, oldest first.
func (b *Backend) Register(ctx context.Context, lives map[string]time.Duration) ([]string, error) {
	var args []any
	for _, name := range slices.Sorted(maps.Keys(lives)) {
		args = append(args, name, lives[name].Milliseconds()+1)
	}
	names := make(chan string, 1)
	err := b.await(ctx, func(ctx context.Context) error {
		r, err := b.server.runScript(ctx, listsScript, []string{listsKey}, &secretArg{}, args...)
		names <- r.text
		return err
	})
	if err != nil {
		return nil, b.wrapError(ctx, "check", "", err)
	}
	return strings.Fields(<-names), nil
}
