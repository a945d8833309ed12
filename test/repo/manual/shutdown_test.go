package manual_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func serve(ctx context.Context, l net.Listener, handler http.Handler, s *mutex.Session) error {
	server := &http.Server{Handler: handler}
	go server.Serve(l)
	<-ctx.Done() // ctx comes from signal.NotifyContext

	left, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	err := server.Shutdown(left)           // requests end, and unlock
	return errors.Join(err, s.Close(left)) // releases the remaining locks, unless code is known to run under them
}

func TestAWaitingLockerPanicsAtClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		holder, _ := mutex.NewSession(b, nil)
		defer holder.Close(t.Context())
		if err := holder.Mutex("cache").Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		s, _ := mutex.NewSession(b, nil)
		locks := []func(){mutex.Locker(t.Context(), s.Mutex("cache")).Lock, mutex.RWLocker(t.Context(), s.RWMutex("cache")).RLock}
		panics := make(chan any)
		for _, lock := range locks {
			go func() {
				defer func() { panics <- recover() }()
				lock()
			}()
		}
		synctest.Wait()
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
		for range locks {
			if err, _ := (<-panics).(error); !errors.Is(err, mutex.ErrClosed) {
				t.Errorf("the panic is %v, want ErrClosed", err)
			}
		}
	})
}

func TestShutdownFinishesRequestsAndReleasesLocks(t *testing.T) {
	b := memory.New(nil)
	var sessions [2]*mutex.Session
	for i := range sessions {
		s, err := mutex.NewSession(b, nil)
		if err != nil {
			t.Fatal(err)
		}
		sessions[i] = s
	}
	if err := sessions[0].Mutex("cache").Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "localhost:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, signal := context.WithCancel(t.Context())
	request := make(chan error, 1)
	go func() {
		answer, err := http.Get("http://" + l.Addr().String())
		if err == nil {
			answer.Body.Close()
		}
	}()
	err = serve(ctx, l, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		request <- sessions[0].Mutex("order").Do(context.Background(), func(ctx context.Context) error {
			signal()
			for refused := false; !refused; { // until the server shuts down
				c, err := new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
				if refused = err != nil; !refused {
					c.Close()
				}
			}
			return ctx.Err()
		})
	}), sessions[0])
	if err != nil {
		t.Errorf("the shutdown failed: %v", err)
	}
	if err := <-request; err != nil {
		t.Errorf("a request that was in progress failed: %v", err)
	}
	if err := sessions[1].Mutex("cache").TryLock(t.Context()); err != nil {
		t.Errorf("the next process does not get the lock: %v", err)
	}
}
