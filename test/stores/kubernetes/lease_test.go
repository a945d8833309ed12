package kubernetes_test

import (
	"context"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/kubernetes"
)

func testKubectlShowsTheHolder(t *testing.T, c testCluster) {
	first, second := c.newBackend(t, kubernetes.Options{Identity: "pod-1"}), c.newBackend(t, kubernetes.Options{Identity: "pod-2"})
	shows := func(row string) {
		t.Helper()
		if out := c.Kubectl(t, "", "get", "leases", "-n", c.Name); !regexp.MustCompile(`(?m)^`+row+` +\w+$`).MatchString(out) || strings.Contains(out, "secret") {
			t.Errorf("kubectl prints\n%swant a row %s, and no owner", out, row)
		}
	}
	held := mustAcquire(t, first, "report", "secret-1")
	served := startWaiter(t, second, "report", "secret-2")
	shows(`report +pod-1_\S{22}`)
	must(t, first.Release(t.Context(), held))
	held = served()
	shows(`report +pod-2_\S{22}`)
	must(t, second.Release(t.Context(), held))
	shows(`report`)
}

const foreignMetadataPatch = `{"metadata":{"labels":{"team":"billing"},"annotations":{"note":"keep"},"finalizers":["example.com/keep"],
	"ownerReferences":[{"apiVersion":"apps/v1","kind":"Deployment","name":"billing","uid":"1"}]}}`

func testMetadataIsKept(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	c.createLease(t, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{
		Name: "made-by-helm", Labels: map[string]string{"app.kubernetes.io/managed-by": "Helm"},
	}})
	for _, key := range []string{"made-by-helm", "made-by-us"} {
		held := mustAcquire(t, b, key, "a")
		c.patchLease(t, key, foreignMetadataPatch)
		others := func() metav1.ObjectMeta {
			m := c.storedLease(t, key).ObjectMeta
			delete(m.Annotations, "distmutex.github.io/record")
			m.ResourceVersion, m.ManagedFields = "", nil
			return m
		}
		want := others()
		// Release first tries to write with the resourceVersion from before the patch.
		must(t, b.Release(t.Context(), held))
		held = mustAcquire(t, b, key, "b")
		must(t, b.Renew(t.Context(), held))
		must(t, b.Park(t.Context(), held, time.Hour, backend.Holder{}))
		must(t, b.Release(t.Context(), held))
		if got := others(); !reflect.DeepEqual(got, want) || got.Labels["team"] != "billing" || len(got.OwnerReferences) != 1 {
			t.Errorf("the metadata is\n%v, want\n%v", &got, &want)
		}
	}
	if got := c.storedLease(t, "made-by-helm").Labels["app.kubernetes.io/managed-by"]; got != "Helm" {
		t.Errorf("managed-by is %q, want Helm", got)
	}
}

func testRecreatedLease(t *testing.T, c testCluster) {
	var before atomic.Pointer[func(*http.Request)] // runs once, before the next patch
	b := openBackend(t, c.configWithHook(func(r *http.Request) {
		if r.Method == "PATCH" {
			if f := before.Swap(nil); f != nil {
				(*f)(r)
			}
		}
	}), c.Name, kubernetes.Options{})
	other := c.newBackend(t, kubernetes.Options{})

	held := mustAcquire(t, b, "deleted", "a")
	before.Store(new(func(*http.Request) { c.deleteLease(t, "deleted") }))
	wantError(t, b.Renew(t.Context(), held), backend.ErrLost)
	if next := mustAcquire(t, other, "deleted", "b"); next.Token <= held.Token {
		t.Errorf("token %d after %d, want a larger one", next.Token, held.Token)
	}

	// Simulate a restore of etcd, after which a new Lease can have the same resourceVersion as an
	// old Lease.
	held = mustAcquire(t, b, "recreated", "a")
	old := c.storedLease(t, "recreated")
	c.deleteLease(t, "recreated")
	next := mustAcquire(t, other, "recreated", "b")
	version := c.storedLease(t, "recreated").ResourceVersion
	before.Store(new(func(r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		same := strings.Replace(string(body), `"resourceVersion":"`+old.ResourceVersion, `"resourceVersion":"`+version, 1)
		if same == string(body) {
			t.Errorf("the patch has no resourceVersion: %s", body)
		}
		r.Body, r.ContentLength, r.GetBody = io.NopCloser(strings.NewReader(same)), int64(len(same)), nil
	}))
	wantError(t, b.Release(t.Context(), held), backend.ErrLost)
	must(t, other.Renew(t.Context(), next))

	// If our record annotation is removed, the Lease must stay locked for as long as its spec says.
	c.patchLease(t, "recreated", `{"metadata":{"annotations":null}}`)
	_, err := b.Acquire(t.Context(), newLease("recreated", "c"))
	wantError(t, err, backend.ErrHeld)
	c.patchLease(t, "recreated", `{"metadata":{"annotations":{"distmutex.github.io/record":"damaged"}}}`)
	_, err = b.Acquire(t.Context(), newLease("recreated", "c"))
	wantError(t, err, cas.ErrBadRecord)
}

// withClockADayAhead returns a copy of config that shifts the Date header of each reply. The
// server's clock then seems a day ahead, so that a sweep is due.
func withClockADayAhead(config *rest.Config) *rest.Config {
	var ahead atomic.Int64
	ahead.Store(int64(24 * time.Hour))
	config = rest.CopyConfig(config)
	config.Wrap(shiftDateHeader(&ahead))
	return config
}

func testListAndSweep(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	c.createLease(t, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "adopted"}})
	c.createLease(t, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "never-ours"}, Spec: coordinationv1.LeaseSpec{
		HolderIdentity: new("scheduler"), LeaseDurationSeconds: new(int32(3600)),
	}})
	for key, patch := range map[string]string{
		"adopted": `{}`, "unused": `{}`, "Unused/\xff": `{}`, "zz-unused": `{}`,
		"labelled":  `{"metadata":{"labels":{"team":"billing"}}}`,
		"annotated": `{"metadata":{"annotations":{"note":"keep"}}}`,
		"finalized": `{"metadata":{"finalizers":["example.com/keep"]}}`,
		"owned":     `{"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"Deployment","name":"billing","uid":"1"}]}}`,
		"led":       `{"spec":{"holderIdentity":"old-pod"}}`,
	} {
		must(t, b.Release(t.Context(), mustAcquire(t, b, key, "a")))
		c.patchLease(t, key, patch)
	}
	must(t, b.Park(t.Context(), mustAcquire(t, b, "Parked/1", "a"), 48*time.Hour, backend.Holder{}))
	parked := c.storedLease(t, "Parked/1")
	c.createLease(t, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "copy", Labels: parked.Labels, Annotations: parked.Annotations}})

	var pages atomic.Int64
	paged := c.configWithHook(func(r *http.Request) {
		if query := r.URL.Query(); query.Has("limit") {
			pages.Add(1)
			query.Set("limit", "3")
			r.URL.RawQuery = query.Encode()
		}
	})
	listed, err := openBackend(t, paged, c.Name, kubernetes.Options{}).List(t.Context(), "")
	if err != nil || len(listed) != 2 || listed[0].Key != "Parked/1" || listed[1].Key != "led" || pages.Load() < 4 {
		t.Errorf("List: %+v, %v in %d pages; want Parked/1 and led, in at least 4", listed, err, pages.Load())
	}

	c.patchLease(t, "unused", `{"metadata":{"labels":{"distmutex.github.io/format":"2"}}}`)
	reported := make(chan error, 1)
	mustAcquire(t, openBackend(t, withClockADayAhead(paged), c.Name, kubernetes.Options{Report: func(err error) { reported <- err }}), "new", "a")
	wantError(t, receiveError(t, reported), cas.ErrBadRecord) // reported when the sweep ends
	var all coordinationv1.LeaseList
	must(t, c.leaseRequest("GET").Do(t.Context()).Into(&all))
	var got []string
	for _, l := range all.Items {
		if l.DeletionTimestamp == nil {
			got = append(got, l.Name)
		}
	}
	want := []string{"adopted", "annotated", "copy", "distmutex-control", parked.Name, "finalized", "labelled", "led", "never-ours", "new", "owned", "unused"}
	if !slices.Equal(got, want) {
		t.Errorf("after the sweep there are\n%v, want\n%v", got, want)
	}
}

func receiveError(t *testing.T, reported <-chan error) error {
	t.Helper()
	select {
	case err := <-reported:
		return err
	case <-time.After(waitLimit):
		t.Fatal("nothing was reported")
		return nil
	}
}

// testWatchWakes checks that the watch wakes a waiter, without measuring how fast. A waiter also
// polls the Lease, but after a while only once a second. From then on, a read that comes less than
// a second after the previous read must have been triggered by the watch.
func testWatchWakes(t *testing.T, c testCluster) {
	holder := c.newBackend(t, kubernetes.Options{})
	for key, free := range map[string]func(backend.Lease){
		"released": func(held backend.Lease) { must(t, holder.Release(t.Context(), held)) },
		"deleted":  func(held backend.Lease) { c.deleteLease(t, held.Key) },
		"resigned": func(held backend.Lease) { c.patchLease(t, held.Key, `{"spec":{"holderIdentity":""}}`) },
	} {
		var mu sync.Mutex
		var reads []time.Time
		waiter := openBackend(t, c.configWithHook(func(r *http.Request) {
			if r.Method == "GET" && strings.HasSuffix(r.URL.Path, "/"+key) {
				mu.Lock()
				defer mu.Unlock()
				reads = append(reads, time.Now())
			}
		}), c.Name, kubernetes.Options{Report: func(err error) { t.Errorf("reported: %v", err) }})
		seen := func() []time.Time {
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(reads)
		}
		// A loaded machine may need several tries.
		eventually(t, "a waiter is woken when the Lease is "+key, func() bool {
			held := mustAcquire(t, holder, key, "holder")
			if key == "resigned" {
				c.patchLease(t, key, `{"spec":{"holderIdentity":"old-pod"}}`)
			}
			ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
			defer cancel()
			first, done := len(seen()), make(chan error, 1)
			go func() {
				_, err := waiter.Wait(ctx, newLease(key, "waiter"))
				done <- err
			}()
			var settled []time.Time
			eventually(t, "the waiter pauses for a second", func() bool {
				settled = seen()[first:]
				n := len(settled)
				return n >= 2 && settled[n-1].Sub(settled[n-2]) >= time.Second
			})
			free(held)
			must(t, <-done)
			after := seen()[first+len(settled):]
			must(t, waiter.Release(ctx, newLease(key, "waiter")))
			return len(after) > 0 && after[len(after)-1].Sub(settled[len(settled)-1]) < time.Second
		})
	}
}
