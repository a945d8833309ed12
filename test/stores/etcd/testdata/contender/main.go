// Contender takes the lock "key" again and again, in several sessions. It prints the token of each
// hold, and unlocks when it has read a line of input. If the argument try, list or revoke is given,
// it instead makes that call once and prints the result. The test builds this program against a
// released distmutex.
//
//	contender ENDPOINT PREFIX [try|list|revoke]
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/mutex"
)

func main() {
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:2], DialOptions: []grpc.DialOption{grpc.WithNoProxy()}}))
	b := must(etcd.New(client, &etcd.Options{Prefix: os.Args[2], Timeout: time.Minute}))
	if len(os.Args) > 3 {
		operate(context.Background(), b, os.Args[3])
		return
	}
	goOn := make(chan struct{})
	for range 6 {
		m := must(mutex.NewSession(b, &mutex.Options{TTL: time.Minute})).Mutex("key")
		for range 2 { // two goroutines, since passing the lock between them raises the token
			go func() {
				for {
					h := must(m.Hold(context.Background()))
					fmt.Println(int64(h.Token()))
					<-goOn
					must(0, h.Unlock(context.Background()))
				}
			}()
		}
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		goOn <- struct{}{}
	}
}

func operate(ctx context.Context, b *etcd.Backend, verb string) {
	switch verb {
	case "try":
		_, err := b.Acquire(ctx, backend.Lease{Key: "key", Owner: rand.Text(), TTL: time.Minute})
		if errors.Is(err, backend.ErrHeld) {
			fmt.Println("held")
			return
		}
		fmt.Println(must("granted", err))
	case "list":
		for _, l := range must(b.List(ctx, "")) {
			fmt.Printf("%s %d revoked=%t\n", l.Key, l.Token, l.Revoked)
		}
	case "revoke":
		must(b.Revoke(ctx, "key", must(b.Inspect(ctx, "key")).Token))
		fmt.Println("done")
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
