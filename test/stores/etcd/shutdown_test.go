package etcd_test

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// Once the etcd client is closed, Session.Close must fail at once. If it retried for the whole
// term, its context would expire first.
func TestSessionClosesPromptlyAfterItsClient(t *testing.T) {
	t.Parallel()
	client := etcdtest.Connect(t, clientv3.Config{Endpoints: etcdtest.Start(t, etcdtest.Options{}).Endpoints()})
	var reported error
	s := newSession(t, newBackend(t, client, etcd.Options{}), &mutex.Options{TTL: longTTL, Report: func(_ string, err error) { reported = err }})
	must(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { client.Close(); return nil }))
	wantError(t, "the report of the release", reported, backend.ErrClientClosed)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wantError(t, "Close", s.Close(ctx), backend.ErrClientClosed)
	must(t, ctx.Err())
}
