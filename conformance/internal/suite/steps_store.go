package suite

import (
	"bytes"
	crand "crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// storeTrial is a trial of a cas.Store. mine and other are the stores of its two clients.
type storeTrial struct {
	*trial
	mine, other      cas.Store
	token            int64 // the records' token: the current time, so that no sweep removes them
	storeHasAnswered bool  // the store has answered
}

// newRecord returns a unique record of a free key, with the given JSON fields appended. The record
// is well-formed, since the store itself, or other clients that share the store, may parse it.
func (t *storeTrial) newRecord(fields string) []byte {
	return fmt.Appendf(nil, `{"format":1,"nonce":%q,"token":%d%s}`, crand.Text(), t.token, fields)
}

// periodJSON returns the JSON of a one-second period in a record.
func (t *storeTrial) periodJSON() string {
	return fmt.Sprintf(`{"stamp":%q,"length_ms":1000,"ends_us":%d}`, crand.Text(), t.token+1e6)
}

func (t *storeTrial) ownedRecord() []byte {
	return t.newRecord(fmt.Sprintf(`,"owner":%q,"first":%d,"term":%s`, crand.Text()[:22], t.token, t.periodJSON()))
}

// isOutage reports whether the backend would take an error of the store for an outage.
func (t *storeTrial) isOutage(err error) bool {
	return !errors.Is(err, cas.ErrConflict) && errors.Is(backend.WrapError(t.ctx, "", "", "", err), backend.ErrUnavailable)
}

// retryOutage retries send during a short outage. repeated means a request may have arrived twice.
func (t *storeTrial) retryOutage(send func() error) (repeated bool, err error) {
	err = send()
	for n := 0; n < 3 && t.isOutage(err); n++ {
		time.Sleep(briefWait << n)
		repeated, err = true, send()
	}
	return repeated, err
}

// retryOutageForResult is retryOutage for a call that has a result.
func retryOutageForResult[T any](t *storeTrial, send func() (T, error)) (result T, repeated bool, err error) {
	repeated, err = t.retryOutage(func() (err error) {
		result, err = send()
		return err
	})
	return result, repeated, err
}

// keyLabel shortens a key for a message.
func (t *storeTrial) keyLabel(key string) string {
	short := bytes.Replace([]byte(key), []byte(t.key), []byte("KEY"), 1)
	if len(short) > 60 {
		return fmt.Sprintf("a key of %d bytes", len(key))
	}
	return fmt.Sprintf("%q", short)
}

func (t *storeTrial) mustGet(s cas.Store, key string) cas.Entry {
	t.Helper()
	e, _, err := retryOutageForResult(t, func() (cas.Entry, error) { return s.Get(t.ctx, key) })
	if !t.storeHasAnswered && t.isOutage(err) {
		t.harnessOrBackendFailed("%s: the first Get fails with %.500q", checkServerAdvice, err)
	}
	if err != nil {
		t.Fatalf("Get of %s: %v, want no error, whether there is a record or not", t.keyLabel(key), err)
	}
	return e
}

// swap calls Swap with retries. ErrConflict counts as success if Get shows that data was stored.
func (t *storeTrial) swap(s cas.Store, key, version string, data []byte) (next string, err error) {
	next, repeated, err := retryOutageForResult(t, func() (string, error) { return s.Swap(t.ctx, key, version, data) })
	if repeated && version == "" && t.needs&(needDeleter|needBatchDeleter) != 0 {
		t.offSchedule.Store(true) // the first request may create the record again after a Delete
	}
	if errors.Is(err, cas.ErrConflict) {
		if e, getErr := s.Get(t.ctx, key); getErr == nil && e.Version != "" && bytes.Equal(e.Data, data) {
			return e.Version, nil
		}
	}
	return next, err
}

// mustPut replaces a record, or creates one if old is the zero Entry, and returns what it has
// written.
func (t *storeTrial) mustPut(s cas.Store, key string, old cas.Entry, data []byte) cas.Entry {
	t.Helper()
	next, err := t.swap(s, key, old.Version, data)
	if err != nil || next == "" {
		t.Fatalf("Swap of %d bytes at %s, with its present version %q: %q and %v, want the new version", len(data), t.keyLabel(key), old.Version, next, err)
	}
	return cas.Entry{Data: data, Version: next}
}

func (t *storeTrial) mustCreate(key string) cas.Entry {
	t.Helper()
	return t.mustPut(t.mine, key, cas.Entry{}, t.newRecord(""))
}

// diffEntries says how got differs from the record that was written, or returns "".
func diffEntries(got, want cas.Entry) string {
	switch {
	case want.Version == "" && got.Version != "":
		return "a record, want none"
	case want.Version == "":
	case got.Version == "":
		return "no record, want the last one written"
	case !bytes.Equal(got.Data, want.Data):
		same := 0
		for same < min(len(got.Data), len(want.Data)) && got.Data[same] == want.Data[same] {
			same++
		}
		return fmt.Sprintf("%d bytes that differ from the %d last written at byte %d: %.20q, want %.20q",
			len(got.Data), len(want.Data), same, got.Data[same:], want.Data[same:])
	case got.Version != want.Version:
		return fmt.Sprintf("the version %.200q, want the %.200q that Swap returned", got.Version, want.Version)
	}
	return ""
}

// wantEntry checks that the other client reads want at key.
func (t *storeTrial) wantEntry(when, key string, want cas.Entry) {
	t.Helper()
	if d := diffEntries(t.mustGet(t.other, key), want); d != "" {
		t.Fatalf("Get of %s %s: %s", t.keyLabel(key), when, d)
	}
}

// wantConflict expects that a Swap with the version is refused, and leaves the record as it is.
func (t *storeTrial) wantConflict(what, key, version string, present cas.Entry) {
	t.Helper()
	_, err := t.retryOutage(func() error { return errorOf(t.other.Swap(t.ctx, key, version, t.newRecord(""))) })
	if !errors.Is(err, cas.ErrConflict) {
		t.failNow(proofIfAnswered(err), "Swap %s: %v, want cas.ErrConflict", what, err)
	}
	t.wantEntry("after a Swap that was refused", key, present)
}

// runConcurrently calls f in n goroutines at once, passing t.mine and t.other alternately.
func (t *storeTrial) runConcurrently(n int, f func(i int, s cas.Store)) {
	var wg sync.WaitGroup
	start := make(chan struct{})
	for i := range n {
		wg.Go(func() {
			<-start
			f(i, []cas.Store{t.mine, t.other}[i%2])
		})
	}
	close(start)
	wg.Wait()
}

// getWithWideBounds returns key's entry, with Earliest and Latest widened to be valid for an hour.
func (t *storeTrial) getWithWideBounds(key string) cas.Entry {
	t.Helper()
	e := t.mustGet(t.mine, key)
	e.Earliest, e.Latest = e.Earliest.Add(-time.Second), e.Latest.Add(time.Hour)
	return e
}

// recordParts returns a record with the extra fields, split where its two tokens belong.
func (t *storeTrial) recordParts(fields string) [][]byte {
	return [][]byte{
		fmt.Appendf(nil, `{"format":1,"nonce":%q,"token":`, crand.Text()),
		fmt.Appendf(nil, `,"owner":%q,"first":`, crand.Text()[:22]),
		fmt.Appendf(nil, `,"term":%s%s}`, t.periodJSON(), fields),
	}
}

// remover wraps the store's Delete or DeleteBatch. claimed is true if the store reports that it
// removed the record.
type remover struct {
	name   string
	remove func(key, version string) (claimed bool, err error)
}

func (t *storeTrial) removers(s cas.Store) (all []remover) {
	if d, ok := s.(cas.BatchDeleter); ok {
		all = append(all, remover{"DeleteBatch", func(key, version string) (bool, error) {
			deleted, _, err := t.deleteBatch(d, map[string]string{key: version})
			return deleted > 0, err
		}})
	}
	if d, ok := s.(cas.Deleter); ok {
		all = append(all, remover{"Delete", func(key, version string) (bool, error) {
			_, err := t.retryOutage(func() error { return d.Delete(t.ctx, key, version) })
			if errors.Is(err, cas.ErrConflict) {
				return false, nil
			}
			return err == nil, err
		}})
	}
	return all
}

func (t *storeTrial) deleteBatch(d cas.BatchDeleter, versions map[string]string) (deleted int, repeated bool, err error) {
	return retryOutageForResult(t, func() (int, error) { return d.DeleteBatch(t.ctx, versions) })
}

// stillRunningAfter waits up to limit for call, and reports whether call is still running.
func stillRunningAfter(limit time.Duration, call func() error) (running bool, _ error) {
	answer := make(chan error, 1)
	go func() { answer <- call() }()
	if stall.Eventually(limit, func() bool { return len(answer) > 0 }) {
		return false, <-answer
	}
	return true, nil
}
