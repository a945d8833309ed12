package mutex_test

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func ExampleSession_Inspect() {
	s, _ := mutex.NewSession(memory.New(nil), &mutex.Options{Label: "nightly report"})
	ctx := context.Background()
	h, _ := s.Mutex("report").Hold(ctx)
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
	stuck, _ := mutex.New(b, "report", &mutex.Options{TTL: 200 * time.Millisecond})
	stuck.Lock(ctx)

	s, _ := mutex.NewSession(b, nil) // the operator's session
	seen, _ := s.Inspect(ctx, "report")
	// Revoke waits until the holder can't rely on the lock any more.
	err := s.Revoke(ctx, "report", seen.Token)
	fmt.Println("revoked:", err)

	fmt.Println(s.Mutex("report").TryLock(ctx))
	fmt.Println(stuck.Unlock(ctx))
	// Output:
	// revoked: <nil>
	// <nil>
	// lost "report": lease lost
}
