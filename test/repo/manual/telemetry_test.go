package manual_test

import (
	"context"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

func measured(ctx context.Context, b backend.Backend) error {
	tel, err := telemetry.New(nil) // OpenTelemetry's global providers
	if err != nil {
		return err
	}
	s, err := mutex.NewSession(backend.Wrap(b, tel.Middleware, telemetry.Log(nil)), nil)
	if err != nil {
		return err
	}
	defer s.Close(ctx)
	return s.Mutex("report").Do(ctx, func(context.Context) error { return nil })
}

func TestMeasured(t *testing.T) {
	if err := measured(t.Context(), memory.New(nil)); err != nil {
		t.Error(err)
	}
}
