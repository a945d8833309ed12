package tusdlock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/tusdlock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestUploadReportsNothingWhileCloseWaitsForALocker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := mutex.NewSession(memory.New(nil), &mutex.Options{
			Report: func(_ string, err error) { t.Errorf("reported %v", err) },
		})
		if err != nil {
			t.Fatal(err)
		}
		upload, _ := tusdlock.NewWithPrefix[tusdlock.Lock](s, "tusd/", mutex.ErrHeld).NewLock("id")
		if err := upload.Lock(t.Context(), func() {}); err != nil {
			t.Fatal(err)
		}
		mu := mutex.Locker(t.Context(), s.Mutex("k"))
		mu.Lock()
		time.Sleep(500 * time.Millisecond)
		time.AfterFunc(900*time.Millisecond, mu.Unlock)
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
