package mutex_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func ExampleSession_Inspect() {
	s, err := mutex.NewSession(memory.New(nil), &mutex.Options{Label: "nightly report"})
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	h, err := s.Mutex("report").Hold(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer h.Unlock(ctx)
	time.Sleep(1100 * time.Millisecond) // the holder's details are stored after a second

	seen, err := s.Inspect(ctx, "report")
	if err != nil || !seen.Held {
		fmt.Println("free", err)
		return
	}
	fmt.Println("token", seen.Token, "and", seen.Waiting, "wait")
	if by := seen.Holder; by != nil { // also by.Host, by.PID, by.Since
		fmt.Println("held by", by.Label)
	}
	// Output:
	// token 1 and 0 wait
	// held by nightly report
}

func ExampleSession_Revoke() {
	b, ctx := memory.New(nil), context.Background()
	stuck, err := mutex.New(b, "report", &mutex.Options{TTL: 200 * time.Millisecond})
	if err != nil {
		log.Fatal(err)
	}
	if err := stuck.Lock(ctx); err != nil {
		log.Fatal(err)
	}

	s, err := mutex.NewSession(b, nil) // the operator's session
	if err != nil {
		log.Fatal(err)
	}
	seen, err := s.Inspect(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	// Revoke waits until the holder can't rely on the lock any more.
	err = s.Revoke(ctx, "report", seen.Token)
	fmt.Println("revoked:", err)

	fmt.Println(s.Mutex("report").TryLock(ctx))
	fmt.Println(stuck.Unlock(ctx))
	// Output:
	// revoked: <nil>
	// <nil>
	// lost "report": lease lost
}
