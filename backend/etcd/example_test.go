package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/mutex"
)

func ExampleNew() {
	ctx := context.Background()
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            []string{"etcd-0:2379", "etcd-1:2379", "etcd-2:2379"},
		DialKeepAliveTime:    10 * time.Second, // makes the client stop asking a frozen member
		DialKeepAliveTimeout: 3 * time.Second,
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	b, err := etcd.New(client, &etcd.Options{Prefix: "billing/"})
	if err != nil {
		log.Fatal(err)
	}
	defer b.Close(ctx)
	if err := b.Check(ctx); err != nil {
		log.Print(err)
		return
	}
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	err = locks.Mutex("report").Do(ctx, func(context.Context) error {
		fmt.Println("the report is ours")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}

func ExampleNew_invalid() {
	_, err := etcd.New(nil, nil)
	if invalid, ok := errors.AsType[*backend.InvalidError](err); ok {
		fmt.Println(invalid.Field)
	}
	// Output: Client
}
