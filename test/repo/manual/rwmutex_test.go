package manual_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

var errOutdated = errors.New("the catalogue is outdated")

func searchOrRebuild(ctx context.Context, s *mutex.Session, search, rebuild func(context.Context) error) (err error) {
	catalogue := s.RWMutex("catalogue")
	err = catalogue.RDo(ctx, search) // many at once, in any process
	if errors.Is(err, errOutdated) {
		err = catalogue.Do(ctx, rebuild) // alone, and with a token
	}
	return err
}

func TestReadersShareAndAWriterIsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		here, _ := mutex.NewSession(b, nil)
		defer here.Close(t.Context())
		there, _ := mutex.NewSession(b, nil)
		defer there.Close(t.Context())
		readThere := func() error {
			return there.RWMutex("catalogue").TryRDo(t.Context(), func(context.Context) error { return nil })
		}

		var token fencing.Token
		err := searchOrRebuild(t.Context(), here, func(context.Context) error {
			if err := readThere(); err != nil {
				t.Errorf("a reader beside a reader: %v", err)
			}
			return errOutdated
		}, func(ctx context.Context) error {
			if err := readThere(); !errors.Is(err, mutex.ErrHeld) {
				t.Errorf("a reader beside a writer: got %v, want ErrHeld", err)
			}
			token, _ = fencing.FromContext(ctx)
			return nil
		})
		if err != nil || token == 0 {
			t.Errorf("the writer had token %d, and the error is %v", token, err)
		}
	})
}
