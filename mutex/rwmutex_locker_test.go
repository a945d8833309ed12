package mutex_test

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// These tests check the adapter as Go's own tests check sync.RWMutex.

func newRWLocker(t *testing.T, b backend.Backend) *mutex.SyncRWMutex {
	return mutex.RWLocker(t.Context(), newTestRWMutex(t, b, nil))
}

func TestSyncRWMutexHasExactlyTheMethodsOfSync(t *testing.T) {
	methods := func(v reflect.Value) (all []string) {
		for i := range v.NumMethod() {
			all = append(all, fmt.Sprint(v.Type().Method(i).Name, v.Method(i).Type()))
		}
		return all
	}
	got, want := methods(reflect.ValueOf(&mutex.SyncRWMutex{})), methods(reflect.ValueOf(&sync.RWMutex{}))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the methods are %v; want %v", got, want)
	}
}

func TestSyncRWMutexAdmitsAllReadersAtOnce(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		mu := newRWLocker(t, b)
		var inside, left sync.WaitGroup
		inside.Add(50)
		for range 50 {
			left.Go(func() {
				mu.RLock()
				defer mu.RUnlock()
				inside.Done()
				inside.Wait()
			})
		}
		left.Wait()
		wantKeyFree(t, b)
	})
}

func TestSyncRWMutexTriesFailOnlyOnConflict(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		mu := newRWLocker(t, b)
		mu.Lock()
		if mu.TryLock() || mu.TryRLock() {
			t.Fatal("a try got past a writer")
		}
		mu.Unlock()
		for range 2 {
			if !mu.TryRLock() {
				t.Fatal("a reader was refused without a writer")
			}
		}
		for range 2 {
			if mu.TryLock() {
				t.Fatal("a writer got past a reader")
			}
			mu.RUnlock()
		}
		if !mu.TryLock() {
			t.Fatal("the lock is not free")
		}
		mu.Unlock()
	})
}

func TestSyncRWMutexKeepsReadersAndWritersApart(t *testing.T) {
	for _, sessions := range []int{1, 3} {
		onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
			var readers, writers atomic.Int32
			var wg sync.WaitGroup
			for range sessions {
				mu := newRWLocker(t, b)
				for i := range 8 {
					side, count := mu.RLocker(), &readers
					if i < 2 {
						side, count = mu, &writers
					}
					wg.Go(func() {
						for n := range 60 {
							side.Lock()
							count.Add(1)
							time.Sleep(time.Duration((n+i)%3) * ms)
							if w, r := writers.Load(), readers.Load(); w > 1 || w == 1 && r > 0 {
								t.Errorf("%d writers and %d readers have the lock", w, r)
							}
							count.Add(-1)
							side.Unlock()
						}
					})
				}
			}
			wg.Wait()
			wantKeyFree(t, b)
		})
	}
}

func TestRLockerSharesWithReadersOnly(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		mu := newRWLocker(t, b)
		reader := mu.RLocker()
		reader.Lock()
		reader.Lock()
		wrote, read := make(chan struct{}), make(chan struct{})
		go func() { mu.Lock(); close(wrote) }()
		reader.Unlock()
		if time.Sleep(time.Second); isClosed(wrote) {
			t.Fatal("a writer got past a reader")
		}
		reader.Unlock()
		<-wrote
		go func() { reader.Lock(); close(read) }()
		if synctest.Wait(); isClosed(read) {
			t.Fatal("a reader got past a writer")
		}
		mu.Unlock()
		<-read
		reader.Unlock()
	})
}

func TestSyncRWMutexPanicsOnAnUnlockOfTheWrongSide(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		mu := newRWLocker(t, b)
		wantPanic := func(unlock func()) {
			t.Helper()
			defer func() {
				err, _ := recover().(error)
				wantErr(t, err, mutex.ErrNotLocked)
			}()
			unlock()
		}
		wantPanic(mu.RUnlock)
		mu.Lock()
		wantPanic(mu.RUnlock)
		mu.Unlock()
		mu.RLock()
		wantPanic(mu.Unlock)
		mu.RUnlock()
	})
}
