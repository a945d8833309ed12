package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// host is a server and its folder.
type host struct {
	*redistest.Server
	dir  string // set only for an independent server
	role role   // guarded by world.mu
}

// newHost starts a server with an append-only file, so that it keeps its data when it is killed. It
// does not sync the file, because the machine itself never crashes.
func newHost(tb testing.TB, f redistest.Flavour, dir string) *host {
	tb.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		tb.Fatal(err)
	}
	s := redistest.StartClocked(tb, f, 1, "--dir", dir, "--appendonly", "yes", "--appendfsync", "no",
		"--auto-aof-rewrite-min-size", "1mb", "--busy-reply-threshold", "20", "--repl-diskless-sync-delay", "0", "--repl-timeout", "5")[0]
	return &host{Server: s, dir: dir}
}

const (
	dataDir   = "appendonlydir"
	backupDir = "older"
)

// wipe deletes what is on the disk of a server that is down.
func (h *host) wipe() error { return os.RemoveAll(filepath.Join(h.dir, dataDir)) }

// copyData makes a backup of the data files that the server has written so far. It first turns off
// the rewriting of those files, which stays off until the server restarts.
func (h *host) copyData() error {
	if err := h.do("config", "set", "auto-aof-rewrite-percentage", 0); err != nil {
		return err
	}
	for tidying := true; tidying; {
		info, err := withClient(h, func(ctx context.Context, c *goredis.Client) (string, error) {
			return c.Info(ctx, "persistence").Result()
		})
		if err != nil {
			return err
		}
		tidying = !strings.Contains(info, "aof_rewrite_in_progress:0") || !strings.Contains(info, "aof_rewrite_scheduled:0")
		time.Sleep(10 * time.Millisecond)
	}
	if err := os.RemoveAll(filepath.Join(h.dir, backupDir)); err != nil {
		return err
	}
	return os.CopyFS(filepath.Join(h.dir, backupDir), os.DirFS(filepath.Join(h.dir, dataDir)))
}

// restoreData replaces the data of a stopped server with the copy that copyData made.
func (h *host) restoreData() error {
	return errors.Join(h.wipe(), os.Rename(filepath.Join(h.dir, backupDir), filepath.Join(h.dir, dataDir)))
}

// do sends a command directly, bypassing the faulty networks.
func (h *host) do(args ...any) error {
	_, err := withClient(h, func(ctx context.Context, c *goredis.Client) (any, error) { return c.Do(ctx, args...).Result() })
	if err != nil && !errors.Is(err, goredis.Nil) {
		return fmt.Errorf("%v: %w", args[0], err)
	}
	return nil
}

// doUntilOK repeats do until it succeeds.
func (h *host) doUntilOK(args ...any) {
	for h.do(args...) != nil {
		time.Sleep(10 * time.Millisecond)
	}
}

// withClient calls f with a connection to the server.
func withClient[T any](h *host, f func(context.Context, *goredis.Client) (T, error)) (T, error) {
	c := goredis.NewClient(&goredis.Options{Addr: h.Addr, MaxRetries: -1, DisableIdentity: true})
	defer c.Close()
	return f(context.Background(), c)
}

// follow makes the server a replica of primary, and waits until it has copied primary's current
// data.
func (h *host) follow(primary *host) error {
	ip, port, _ := strings.Cut(primary.Addr, ":")
	if err := h.do("replicaof", ip, port); err != nil {
		return err
	}
	for range 500 {
		info, err := withClient(h, func(ctx context.Context, c *goredis.Client) (string, error) {
			return c.Info(ctx, "replication").Result()
		})
		if err == nil && strings.Contains(info, "master_link_status:up") {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return errors.New("the copy did not come")
}

// becomePrimary stops the replication that follow started. The server keeps its data, and accepts
// writes.
func (h *host) becomePrimary() error { return h.do("replicaof", "no", "one") }
