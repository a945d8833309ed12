package s3_test

import (
	"io"
	"net/http"
	"net/http/httptrace"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/internal/receipt"
)

// Release's write gets a conflict, since another owner has held the key meanwhile. In one case the
// write had already succeeded, and only the SDK's retry conflicts: Release must not report the lock
// as lost. In the other case the object was deleted, and Release must report the loss.
func TestReleaseRetriedByTheSDKReportsNoLostLock(t *testing.T) {
	for _, repeated := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBucket()
			holder, rival := f.mustOpen(t, nil), f.mustOpen(t, nil)
			held := mustAcquire(t, holder, "k", "holder")
			first := true
			f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
				if r.Method == http.MethodPut {
					httptrace.ContextClientTrace(r.Context()).WroteHeaders() // mimic net/http
				}
				if !first {
					return serve(), nil
				}
				first = false
				if repeated {
					serve()
				} else {
					clear(f.objects)
				}
				wantErrorIs(t, rival.Release(t.Context(), mustAcquire(t, rival, "k", "rival")), nil)
				if repeated {
					return nil, io.ErrUnexpectedEOF
				}
				return serve(), nil
			}
			r := receipt.New(t.Context())
			wantErrorIs(t, holder.Release(r, held), nil)
			if r.Gone() == repeated {
				t.Errorf("got gone = %v, want %v", r.Gone(), !repeated)
			}
		})
	}
}
