package manual_test

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/distmutex/distmutex/fencing"
)

// object is the content of a stored object. The token is part of it, so a new token changes the
// ETag.
type object struct {
	Token fencing.Token
	Body  []byte
}

func putFenced(ctx context.Context, b bucket, name string, token fencing.Token, body []byte) error {
	if token <= 0 {
		return errors.New("the writer has no fencing token")
	}
	for {
		stored, version, err := b.get(ctx, name) // both are zero if there is no such object
		if err != nil {
			return err
		}
		if stored.Token > token {
			return &fencing.StaleError{Token: token, Seen: stored.Token}
		}
		err = b.putIf(ctx, name, object{token, body}, version)
		if !errors.Is(err, errConflict) { // after a conflict, compare with what is stored now
			return err
		}
	}
}

// errConflict means that a conditional write lost against another write.
var errConflict = errors.New("the object has changed")

// bucket calls the S3 API. For Amazon, the client's transport has to sign the requests.
type bucket struct {
	client *http.Client
	url    string
}

func (b bucket) get(ctx context.Context, name string) (stored object, version string, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, b.url+"/"+name, nil)
	if err != nil {
		return object{}, "", err
	}
	resp, err := b.client.Do(r)
	if err != nil {
		return object{}, "", err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(resp.Body).Decode(&stored)
		return stored, resp.Header.Get("ETag"), err
	case http.StatusNotFound:
		return object{}, "", nil
	}
	return object{}, "", fmt.Errorf("get %s: %s", name, resp.Status)
}

func (b bucket) putIf(ctx context.Context, name string, o object, version string) error {
	content, err := json.Marshal(o)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPut, b.url+"/"+name, bytes.NewReader(content))
	if err != nil {
		return err
	}
	if version == "" {
		r.Header.Set("If-None-Match", "*")
	} else {
		r.Header.Set("If-Match", version)
	}
	resp, err := b.client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusPreconditionFailed, http.StatusConflict:
		return errConflict
	}
	return fmt.Errorf("put %s: %s", name, resp.Status)
}

// fakeS3 stores one object, and supports conditional writes as S3 does. As in S3, the ETag is a
// hash of the content alone.
type fakeS3 struct {
	mu        sync.Mutex
	content   []byte
	etag      string
	conflicts int // how many writes are answered with 409
}

func (s *fakeS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	match := r.Header.Get("If-Match")
	switch {
	case r.Method == http.MethodGet && s.etag == "":
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodGet:
		w.Header().Set("ETag", s.etag)
		w.Write(s.content)
	case s.conflicts > 0:
		s.conflicts--
		w.WriteHeader(http.StatusConflict)
	case r.Header.Get("If-None-Match") == "*" && s.etag != "", match != "" && match != s.etag:
		w.WriteHeader(http.StatusPreconditionFailed)
	default:
		s.content, _ = io.ReadAll(r.Body)
		s.etag = fmt.Sprintf(`"%x"`, md5.Sum(s.content))
	}
}

func startBucket(t *testing.T, s *fakeS3) bucket {
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	return bucket{server.Client(), server.URL}
}

// pausingTransport calls beforePut before it sends a PUT.
type pausingTransport struct{ beforePut func() }

func (p pausingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPut {
		p.beforePut()
	}
	return http.DefaultTransport.RoundTrip(r)
}

// A holder is paused between its read and its write, and the next holder writes meanwhile. The
// paused holder's write must then fail with ErrStale.
func TestFencedObjectRefusesAPausedWriter(t *testing.T) {
	for name, c := range map[string]struct{ before, next string }{
		"new-object":     {"", "report"},
		"different-body": {"draft", "report"},
		// This case shows why the token is part of the content. If the token were only in the
		// metadata, writing the same body would leave the ETag unchanged.
		"same-body": {"report", "report"},
	} {
		t.Run(name, func(t *testing.T) {
			b := startBucket(t, new(fakeS3))
			put := func(token fencing.Token, body string) {
				if err := putFenced(t.Context(), b, name, token, []byte(body)); err != nil {
					t.Errorf("token %d: %v", token, err)
				}
			}
			if c.before != "" {
				put(32, c.before)
			}
			paused := bucket{&http.Client{Transport: pausingTransport{func() { put(34, c.next) }}}, b.url}
			if err := putFenced(t.Context(), paused, name, 33, []byte("late")); !errors.Is(err, fencing.ErrStale) {
				t.Errorf("the late write: got %v, want ErrStale", err)
			}
			if got, _, err := b.get(t.Context(), name); err != nil || got.Token != 34 || string(got.Body) != c.next {
				t.Errorf("got token %d, %q, %v; want token 34, %q", got.Token, got.Body, err, c.next)
			}
			put(34, "revised") // a holder may write again
		})
	}
}

func TestFencedObjectRefusesAWriterWithoutAToken(t *testing.T) {
	b := startBucket(t, new(fakeS3))
	err := putFenced(t.Context(), b, "report", 0, []byte("text"))
	if _, version, _ := b.get(t.Context(), "report"); err == nil || version != "" {
		t.Errorf("got %v and the version %q; want an error and no object", err, version)
	}
}

func TestFencedObjectIsWrittenAfterAConflict(t *testing.T) {
	b := startBucket(t, &fakeS3{conflicts: 2})
	if err := putFenced(t.Context(), b, "report", 34, []byte("text")); err != nil {
		t.Fatal(err)
	}
	if got, _, err := b.get(t.Context(), "report"); err != nil || string(got.Body) != "text" {
		t.Errorf("got %q, %v; want the text", got.Body, err)
	}
}
