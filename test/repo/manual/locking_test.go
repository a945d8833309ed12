package manual_test

import (
	"context"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

func underLock(ctx context.Context, b backend.Backend, report *report) error {
	s, err := mutex.NewSession(b, nil) // b is a backend, such as the result of redis.Open
	if err != nil {
		return err
	}
	defer s.Close(ctx) // ends the remaining holds

	err = s.Mutex("report").Do(ctx, func(ctx context.Context) error { // this ctx ends when the lock is lost
		token, _ := fencing.FromContext(ctx)
		return report.write(ctx, token, "all is well")
	})
	return err
}

func withHandle(ctx context.Context, s *mutex.Session, report *report) error {
	h, err := s.Mutex("report").Hold(ctx)
	if err != nil {
		return err
	}
	defer h.Unlock(ctx) // works even if ctx has ended
	return report.write(ctx, h.Token(), "all is well")
}

func TestHoldSnippetWritesAndUnlocks(t *testing.T) {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(t.Context())
	r := new(report)
	if err := withHandle(t.Context(), s, r); err != nil || r.text != "all is well" {
		t.Errorf("the report is %q, %v", r.text, err)
	}
	if err := s.Mutex("report").TryLock(t.Context()); err != nil {
		t.Errorf("the key is not free afterwards: %v", err)
	}
}

func TestDoSnippetWritesWithAToken(t *testing.T) {
	r := new(report)
	if err := underLock(t.Context(), memory.New(nil), r); err != nil || r.text != "all is well" {
		t.Errorf("the report is %q, %v", r.text, err)
	}
	if err := r.write(t.Context(), 0, "no token"); err == nil {
		t.Error("a write without a token was taken")
	}
}
