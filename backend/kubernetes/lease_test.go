package kubernetes

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// The names are a stored format. Clients that disagree on them don't exclude each other.
func TestLeaseNamesOfFormat1(t *testing.T) {
	for key, want := range map[string]string{
		"a.b-c":                  "a.b-c",
		strings.Repeat("a", 253): strings.Repeat("a", 253),
		"A":                      "distmutex.a-kwnovuecmtkxsxjzbfyyzxifvpkjk4xi",
		"/jobs//nightly#0":       "distmutex.jobs-nightly-0-36nzjsrqssf4ssrr44f2neew57be5oxl",
		"\xff\u212a":             "distmutex.peghhvdohtxhwo7wcjcocrmwf4w275rh",
		"distmutex.a":            "distmutex.distmutex-a-mnpiqd2pnxxhbyj7uooeaeoyfeeuung3",
		strings.Repeat("a", 254): "distmutex.aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-cnsjnqvbnirllc55afjjwzwykegmli7m",
	} {
		if got := LeaseName(key); got != want {
			t.Errorf("LeaseName(%q) = %s, want %s", key, got, want)
		}
	}
}

func FuzzLeaseName(f *testing.F) {
	for _, key := range []string{"a", "A", "-", ".", "..", "a..b", "a-.b", "%2F", "\xff", "distmutex.a", strings.Repeat("a/", 512)} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		if backend.ValidateKey(key) != nil {
			return
		}
		l := fieldsToWrite(key, leaseVersion{}, []byte("{}"), cas.Term{}, &Options{})
		if problems := validation.IsDNS1123Subdomain(l.Name); len(problems) > 0 {
			t.Errorf("%q has the name %q: %v", key, l.Name, problems)
		}
		if l.Name != key && LeaseName(l.Name) == l.Name {
			t.Errorf("the keys %q and %q share a Lease", key, l.Name)
		}
		if got, ok := keyOf(l); !ok || got != key {
			t.Errorf("the key %q is read as %q, %v", key, got, ok)
		}
	})
}

func TestLeaseOfFormat1IsRead(t *testing.T) {
	const stored = `{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"name":"k","resourceVersion":"7",
		"labels":{"app.kubernetes.io/managed-by":"distmutex","distmutex.github.io/format":"1"},
		"annotations":{"distmutex.github.io/key":"k","distmutex.github.io/record":
			"{\"format\":1,\"nonce\":\"N\",\"token\":5,\"owner\":\"ypeBEsobvcr6wjGzmiPcTQ\",\"first\":5,\"term\":{\"stamp\":\"S\",\"length_ms\":10000}}"}},
		"spec":{"holderIdentity":"pod-1_ypeBEsobvcr6wjGzmiPcTQ","leaseDurationSeconds":11}}`
	synctest.Test(t, func(t *testing.T) {
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), nil)
		var l coordinationv1.Lease
		wantErrorIs(t, json.Unmarshal([]byte(stored), &l), nil)
		f.leases["k"] = l
		if key, ok := keyOf(&l); key != "k" || !ok {
			t.Errorf("its key is %q, %v", key, ok)
		}
		_, err := b.Acquire(t.Context(), newLease("k", "b"))
		wantErrorIs(t, err, backend.ErrHeld)
		wantErrorIs(t, b.Renew(t.Context(), newLease("k", "a")), nil)

		synctest.Wait() // wait for the sweep, which writes too
		f.leases["k"].Labels[formatLabel] = "2"
		_, err = b.Acquire(t.Context(), newLease("k", "b"))
		wantErrorIs(t, err, cas.ErrBadRecord)
	})
}

// client-go's leader election counts leaseDurationSeconds from each change of the spec. So each
// change must set a duration that lasts as long as the lock does.
func TestLeaseDurationCoversTheTTLAndTheParkTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeAPIServer()
		b, other := mustOpen(t, f.config(), &Options{Identity: "pod-1"}), mustOpen(t, f.config(), &Options{Identity: "pod-2"})
		step := func(what string, err error, holder string, seconds, transitions int32, renewed time.Duration) {
			t.Helper()
			wantErrorIs(t, err, nil)
			synctest.Wait() // wait for the sweep, which writes too
			spec := f.leases["k"].Spec
			got, _, _ := strings.Cut(*spec.HolderIdentity, "_")
			if got != holder || *spec.LeaseDurationSeconds != seconds || *spec.LeaseTransitions != transitions || time.Since(spec.RenewTime.Time) != renewed {
				t.Errorf("after %s: %v; want %q for %d s, %d transitions, renewed %v ago", what, &spec, holder, seconds, transitions, renewed)
			}
			time.Sleep(time.Second)
		}
		held := mustAcquire(t, b, "k")
		step("Acquire", nil, "pod-1", 11, 0, 0)
		step("Describe", b.Describe(t.Context(), held, backend.Holder{}), "pod-1", 11, 0, time.Second)
		step("a waiter's Release", other.Release(t.Context(), newLease("k", "waiter")), "pod-1", 11, 0, 2*time.Second)
		step("Park", b.Park(t.Context(), held, time.Hour, backend.Holder{}), "pod-1", 3603, 0, 0)
		time.Sleep(599 * time.Second)
		step("Renew in the park", b.Renew(t.Context(), held), "pod-1", 3003, 0, 0)
		next := backend.Lease{Key: "k", Owner: "next", TTL: 2500 * time.Millisecond}
		next, err := other.Transfer(t.Context(), held, next)
		step("Transfer", err, "pod-2", 4, 1, 0)
		step("Park", other.Park(t.Context(), next, time.Hour, backend.Holder{}), "pod-2", 3603, 1, 0)
		_, err = b.Revoke(t.Context(), "k", next.Token)
		step("Revoke", err, "pod-2", 4, 1, 0)
		time.Sleep(2 * time.Second) // the revoked term ends
		last, err := b.Acquire(t.Context(), newLease("k", "last"))
		step("Acquire", err, "pod-1", 11, 2, 0)
		step("Release", b.Release(t.Context(), last), "", 11, 2, time.Second)
	})
}
