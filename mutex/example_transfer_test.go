package mutex_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func ExampleHold_Export() {
	b, ctx := memory.New(nil), context.Background()
	web, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}
	h, err := web.Mutex("order/42").Hold(ctx)
	if err != nil {
		log.Fatal(err)
	}
	text, until, err := h.Export(ctx, 20*time.Second) // the time allowed until Import
	fmt.Println(time.Until(until) > 19*time.Second, err)
	if err := h.Unlock(ctx); err != nil { // sends no Release, since the hold was exported
		log.Fatal(err)
	}

	worker, err := mutex.NewSession(b, nil) // the session of another process
	if err != nil {
		log.Fatal(err)
	}
	h, err = worker.Import(ctx, text)
	fmt.Println(h.Key(), h.Token(), err)
	// Output:
	// true <nil>
	// order/42 2 <nil>
}

// A credential that is delivered twice works only once.
func ExampleSession_Import() {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	h, err := s.Mutex("order/42").Hold(ctx)
	if err != nil {
		log.Fatal(err)
	}
	text, _, err := h.Export(ctx, 20*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		_, err := s.Import(ctx, text)
		fmt.Println(err)
	}
	// Output:
	// <nil>
	// transfer "order/42": lease lost
}

func ExampleCredential_Format() {
	c := mutex.Credential("distmutex1.secret")
	fmt.Printf("%v %q\n", c, c)
	// Output: <credential of a hold> <credential of a hold>
}

func ExampleCredential_LogValue() {
	log := slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
	log.Info("enqueued", "hold", mutex.Credential("distmutex1.secret"))
	// Output: level=INFO msg=enqueued hold="<credential of a hold>"
}
