package mutex_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func ExampleHold_Export() {
	b, ctx := memory.New(nil), context.Background()
	web, _ := mutex.NewSession(b, nil)
	h, _ := web.Mutex("order/42").Hold(ctx)
	text, until, err := h.Export(ctx, 20*time.Second) // the time allowed until Import
	fmt.Println(time.Until(until) > 19*time.Second, err)
	h.Unlock(ctx) // sends no Release, since the hold was exported

	worker, _ := mutex.NewSession(b, nil) // the session of another process
	h, err = worker.Import(ctx, text)
	fmt.Println(h.Key(), h.Token(), err)
	// Output:
	// true <nil>
	// order/42 2 <nil>
}

// A credential that is delivered twice works only once.
func ExampleSession_Import() {
	s, _ := mutex.NewSession(memory.New(nil), nil)
	ctx := context.Background()
	h, _ := s.Mutex("order/42").Hold(ctx)
	text, _, _ := h.Export(ctx, 20*time.Second)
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
