package inflight

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestAfterCloseOnlyCleanUpIsAdmitted(t *testing.T) {
	var c Counter
	if !c.Join() || !c.Begin() || c.Closed() {
		t.Fatal("an open counter refuses work")
	}
	c.End()
	c.Close()
	if c.Begin() || !c.Closed() {
		t.Error("Begin succeeds after Close")
	}
	if !c.Join() {
		t.Fatal("Join fails although work is running")
	}
	c.End()
	c.End()
	if c.Join() {
		t.Error("Join succeeds after the last work has ended")
	}
}

func TestGoCountsItsFunctionAndIsRefusedAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Counter
		begin := time.Now()
		if !c.Go(func() { time.Sleep(time.Second) }) {
			t.Fatal("an open counter refuses work")
		}
		c.Close()
		if c.Go(func() { t.Error("a function runs after Close") }) {
			t.Error("Go succeeds after Close")
		}
		if running := c.Wait(t.Context()); running != 0 || time.Since(begin) != time.Second {
			t.Errorf("Wait = %d after %v; want 0 after 1s", running, time.Since(begin))
		}
	})
}

func TestWaitReturnsWhatIsStillRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Counter
		for _, d := range []time.Duration{time.Second, time.Minute} {
			c.Begin()
			time.AfterFunc(d, c.End)
		}
		c.Close()
		begun := time.Now()
		short, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if n := c.Wait(short); n != 1 {
			t.Errorf("%d are running at the deadline; want 1", n)
		}
		if n := c.Wait(t.Context()); n != 0 || time.Since(begun) != time.Minute {
			t.Errorf("%d are running after %v; want 0 after a minute", n, time.Since(begun))
		}
		if n := c.Wait(short); n != 0 {
			t.Errorf("an idle counter returns %d for a context that has ended", n)
		}
	})
}
