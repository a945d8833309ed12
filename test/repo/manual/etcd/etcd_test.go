// Package etcd_test runs the code of doc/stores/etcd.md.
package etcd_test

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

func run(ctx context.Context, members []string, report func(context.Context) error) error {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            members,
		DialKeepAliveTime:    10 * time.Second, // so that the client stops asking a frozen member
		DialKeepAliveTimeout: 3 * time.Second,
	})
	if err != nil {
		return err
	}
	defer client.Close()
	b, err := etcd.New(client, &etcd.Options{Prefix: "billing/"})
	if err != nil {
		return err
	}
	defer b.Close(ctx)
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		return err
	}
	defer locks.Close(ctx)
	return locks.Mutex("report").Do(ctx, report)
}

func TestConnecting(t *testing.T) {
	ran := false
	err := run(t.Context(), etcdtest.Start(t, etcdtest.Options{}).Endpoints(), func(context.Context) error {
		ran = true
		return nil
	})
	if err != nil || !ran {
		t.Errorf("got %v and ran = %v, want nil and true", err, ran)
	}
}
