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

var listsScript = newScript(loadLua("lists"), replyForms{0: newForm(notOwned, textField)})

// registrar implements hooks.Registrar.
type registrar struct{ node *Backend }

func (r registrar) Latency() time.Duration { return r.node.latency }

func (r registrar) Address() string {
	s := r.node.server
	if s.Owned() || s.Single() {
		return s.Name
	}
	if address, _ := redisclient.Address(s.Redis); strings.ContainsAny(address, ":/") {
		return address
	}
	return "" // as for a program's own client of sentinels
}

func (r registrar) Register(ctx context.Context, lives map[string]time.Duration, oldest string) ([]string, error) {
	args := []any{oldest}
	for _, name := range slices.Sorted(maps.Keys(lives)) {
		args = append(args, name, lives[name].Milliseconds()+1)
	}
	names := make(chan string, 1)
	err := r.node.await(ctx, func(ctx context.Context) error {
		got, err := r.node.server.runScript(ctx, listsScript, []string{guard.ListsKey}, &secretArg{}, args...)
		names <- got.text
		return err
	})
	if err != nil {
		return nil, r.node.wrapError(ctx, "check", "", err)
	}
	return strings.Fields(<-names), nil
}
