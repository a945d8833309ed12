package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// store implements cas.Store on the Leases of a namespace.
type store struct {
	*client
	opts      Options
	denials   denialTracker
	useUpdate atomic.Bool // the user may update Leases, but not patch them

	mu      sync.Mutex
	watches map[string]*leaseWatch // keyed by the name of the Lease, or by allLeases
}

var (
	_ cas.Watcher    = (*store)(nil)
	_ cas.Pager      = (*store)(nil)
	_ cas.Deleter    = (*store)(nil)
	_ backend.Closer = (*store)(nil)
)

// pageSize is the number of Leases in one page of a list. It is small, since a whole page has to be
// transferred and decoded within Options.Timeout.
const pageSize = "100"

// withServerClock adds the server's clock to e. The Date header is rounded down to a second.
func (s *store) withServerClock(e cas.Entry, date time.Time) cas.Entry {
	if s.opts.Skew >= 0 && !date.IsZero() {
		e.Earliest = date
		e.Latest = date.Add(time.Second - time.Microsecond + s.opts.Skew)
	}
	return e
}

// Get reads the Lease of key. It sets no resourceVersion, so the server reads from etcd and not
// from its cache.
func (s *store) Get(ctx context.Context, key string) (cas.Entry, error) {
	l, date, err := sendRequest[coordinationv1.Lease](ctx, s.client, key, s.leaseRequest("GET").Name(LeaseName(key)))
	if s.denials.mayBeTemporary(key, err) {
		return cas.Entry{}, backend.Unavailable(classifyError(err))
	}
	err = s.denials.classifyError(err)
	if isMissing(err) {
		return s.withServerClock(cas.Entry{}, date), nil
	} else if err != nil {
		return cas.Entry{}, err
	}
	e, err := entryOf(l)
	return s.withServerClock(e, date), err
}

func (s *store) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	old, versionErr := parseVersion(version)
	term, recordErr := cas.TermOf(data)
	body, encodeErr := json.Marshal(fieldsToWrite(key, old, data, term, &s.opts))
	if err := cmp.Or(versionErr, recordErr, encodeErr); err != nil {
		return "", err
	}
	l, err := s.write(ctx, key, version != "", body)
	if isConflict(err) || isMissing(err) {
		// The write can't have conflicted with a copy of itself, since the client resends only
		// requests that the server has refused.
		return "", cas.Conflict(false)
	}
	if err = s.denials.classifyError(err); err != nil {
		// If a create fails with ErrFull although the Lease exists already, report a conflict
		// instead. The server checks the quota before it checks whether the Lease exists. Without
		// this step, a full quota would make Check fail, and also any call that has lost the race
		// to create a Lease.
		if version == "" && errors.Is(err, backend.ErrFull) {
			if e, _ := s.Get(ctx, key); e.Version != "" {
				return "", cas.ErrConflict
			}
		}
		return "", err
	}
	switch {
	case term.Owner == "" || term.Foreign:
		s.throttle.noteTerm(key, 0)
	case term.Stamp != old.Stamp:
		s.throttle.noteTerm(key, term.Length)
	}
	e, err := entryOf(l)
	return e.Version, err
}

// Delete treats a Lease that is shared with another program as a conflict, and keeps it.
func (s *store) Delete(ctx context.Context, key, version string) error {
	old, err := parseVersion(version)
	if err != nil {
		return err
	}
	if old.Shared {
		return cas.ErrConflict
	}
	only := &metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &old.UID, ResourceVersion: &old.ResourceVersion}}
	switch _, _, err := sendRequest[metav1.Status](ctx, s.client, "", s.leaseRequest("DELETE").Name(LeaseName(key)).Body(only)); {
	case isConflict(err):
		return cas.ErrConflict
	case isMissing(err):
		return nil
	default:
		return s.denials.classifyError(err)
	}
}

// Page reads only the Leases that have formatLabel. The server takes all pages of a list from the
// same snapshot, so all pages must use the Date of the first. A cursor therefore consists of that
// Date, followed by the server's continue token.
func (s *store) Page(ctx context.Context, q cas.PageQuery) (cas.Page, error) {
	firstDate, token, _ := strings.Cut(q.Cursor, "|")
	list, date, err := s.list(ctx, token)
	if apierrors.IsResourceExpired(err) && statusOf(err).Continue != "" {
		// The list's snapshot has expired, as it does after some minutes. Use the continue token in
		// the server's error, which resumes the list with the current data.
		list, date, err = s.list(ctx, statusOf(err).Continue)
	} else if token != "" {
		date, _ = http.ParseTime(firstDate)
	}
	if err != nil {
		return cas.Page{}, s.denials.classifyError(err)
	}
	page := cas.Page{Entries: make(map[string]cas.Entry, len(list.Items))}
	for i := range list.Items {
		key, ok := keyOf(&list.Items[i])
		if !ok || !strings.HasPrefix(key, q.Prefix) {
			continue
		}
		if e, err := entryOf(&list.Items[i]); err != nil {
			page.Unreadable = cmp.Or(page.Unreadable, fmt.Errorf("%q: %w", key, err))
		} else {
			page.Entries[key] = s.withServerClock(e, date)
		}
	}
	if list.Continue != "" {
		page.Next = date.Format(http.TimeFormat) + "|" + list.Continue
	}
	return page, nil
}

// list reads one page. The continue token is empty for the first page.
func (s *store) list(ctx context.Context, token string) (*coordinationv1.LeaseList, time.Time, error) {
	r := s.leaseRequest("GET").Param("labelSelector", formatLabel).Param("limit", pageSize)
	if token != "" {
		r = r.Param("continue", token)
	}
	return sendRequest[coordinationv1.LeaseList](ctx, s.client, "", r)
}
