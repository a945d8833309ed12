package kubernetes

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
)

// listAndDelete answers list and delete requests. A page has 10 Leases and takes 200 ms. A continue
// token consists of the time of its list and the next name, and expires after five minutes.
func (f *fakeAPIServer) listAndDelete(r *http.Request) (*http.Response, error) {
	query := r.URL.Query()
	if query.Has("limit") && !sleep.For(r.Context(), 200*time.Millisecond) {
		return nil, r.Context().Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case r.Method == "DELETE":
		var only metav1.DeleteOptions
		_ = json.NewDecoder(r.Body).Decode(&only)
		name := path.Base(r.URL.Path)
		if f.leases[name].ResourceVersion != *only.Preconditions.ResourceVersion {
			return errorResponse(apierrors.NewConflict(leasesResource, name, nil)), nil
		}
		delete(f.leases, name)
		return newResponse(http.StatusOK, "application/json", []byte(`{"apiVersion": "v1", "kind": "Status", "status": "Success"}`)), nil
	case !query.Has("limit"):
		return nil, nil
	}
	moment, start, _ := strings.Cut(query.Get("continue"), " ")
	began, err := strconv.ParseInt(moment, 10, 64)
	if err != nil {
		began = time.Now().Unix()
	}
	if time.Since(time.Unix(began, 0)) > 5*time.Minute {
		expired := apierrors.NewResourceExpired("the token is too old")
		expired.ErrStatus.Continue = "now " + start
		return errorResponse(expired), nil
	}
	list := coordinationv1.LeaseList{TypeMeta: metav1.TypeMeta{APIVersion: "coordination.k8s.io/v1", Kind: "LeaseList"}}
	for _, name := range slices.Sorted(maps.Keys(f.leases)) {
		if len(list.Items) == 10 {
			list.Continue = fmt.Sprint(began, " ", name)
			break
		}
		if name >= start {
			list.Items = append(list.Items, f.leases[name])
		}
	}
	body, _ := json.Marshal(list)
	return newResponse(http.StatusOK, "application/json", body), nil
}

// serverWithLeases returns a server with 100 Leases that are held for a day, and 20 unused Leases
// whose names sort after them.
func serverWithLeases(t *testing.T) *fakeAPIServer {
	f := newFakeAPIServer()
	b := mustOpen(t, f.config(), nil)
	for i := range 100 {
		want := newLease(fmt.Sprint("busy-", i), "holder")
		want.TTL = 24 * time.Hour
		_, err := b.Acquire(t.Context(), want)
		wantErrorIs(t, err, nil)
	}
	for i := range 20 {
		wantErrorIs(t, b.Release(t.Context(), mustAcquire(t, b, fmt.Sprint("unused-", i))), nil)
	}
	f.setIntercept(f.listAndDelete)
	return f
}

// No job lives long enough to scan past the held Leases. Each must continue the previous job's
// scan, so that the unused Leases are deleted.
func TestShortLivedProcessesCompleteASweepTogether(t *testing.T) {
	for _, every := range []time.Duration{time.Second, 6 * time.Minute} {
		runInBubble(t, fmt.Sprint("every ", every), func(t *testing.T) {
			f := serverWithLeases(t)
			time.Sleep(time.Hour)
			for range 8 {
				b := mustOpen(t, f.config(), nil)
				wantErrorIs(t, b.Release(t.Context(), mustAcquire(t, b, "job")), nil)
				wantErrorIs(t, b.Close(t.Context()), nil)
				time.Sleep(every)
			}
			if len(f.leases) != 102 {
				t.Errorf("%d Leases are left, want the 100 busy ones, the job's and the control record", len(f.leases))
			}
		})
	}
}

// All pages show the data as of the first page, so they must carry its clock reading too. With a
// later reading, a lease that was renewed since then would seem to have expired.
func TestPagesHaveTheClockOfTheirSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pager := mustOpen(t, serverWithLeases(t).config(), nil).Store().(cas.Pager)
		var q cas.PageQuery
		next := func() (clock time.Time) {
			page, err := pager.Page(t.Context(), q)
			wantErrorIs(t, err, nil)
			q.Cursor = page.Next
			return slices.Collect(maps.Values(page.Entries))[0].Earliest
		}
		first := next()
		time.Sleep(time.Minute)
		if got := next(); !got.Equal(first) {
			t.Errorf("the second page has the clock %v, want %v", got, first)
		}
		time.Sleep(time.Hour)
		if got := next(); time.Since(got) > time.Second {
			t.Errorf("after the token has expired, a page has the clock %v, want the present", got)
		}
	})
}
