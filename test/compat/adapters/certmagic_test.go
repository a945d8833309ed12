package adapters_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/caddyserver/certmagic"
	"go.uber.org/zap"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// certStorage is where the servers share certificates.
type certStorage struct {
	*certmagiclock.Locker // overrides the lock methods of sharedStorage
	sharedStorage
}

type sharedStorage struct{ certmagic.Storage }

var (
	_ certmagic.Storage          = certStorage{}
	_ certmagic.TryLocker        = certStorage{}
	_ certmagic.LockLeaseRenewer = certStorage{}
)

// fakeIssuer signs every certificate request.
type fakeIssuer struct{ onIssue func() }

func (i *fakeIssuer) IssuerKey() string { return "test" }

func (i *fakeIssuer) Issue(_ context.Context, r *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	i.onIssue()
	cert := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: r.DNSNames,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(90 * 24 * time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, r.PublicKey, key)
	return &certmagic.IssuedCertificate{Certificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}, err
}

// busyIssuer refuses its first request, so certmagic keeps its lock and retries a minute later.
type busyIssuer struct {
	fakeIssuer
	asked atomic.Bool
}

func (i *busyIssuer) Issue(ctx context.Context, r *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	if !i.asked.Swap(true) {
		return nil, errors.New("try again later")
	}
	return i.fakeIssuer.Issue(ctx, r)
}

// manageCert makes one attempt to obtain a certificate, unless the storage already has the
// certificate.
func manageCert(ctx context.Context, s certmagic.Storage, ca certmagic.Issuer) error {
	return withConfig(s, ca, func(c *certmagic.Config) error { return c.ManageSync(ctx, []string{domain}) })
}

// obtainCert is like manageCert, but retries as certmagic does in the background.
func obtainCert(ctx context.Context, s certmagic.Storage, ca certmagic.Issuer) error {
	return withConfig(s, ca, func(c *certmagic.Config) error { return c.ObtainCertAsync(ctx, domain) })
}

const domain = "www.distmutex.test"

func withConfig(s certmagic.Storage, ca certmagic.Issuer, f func(*certmagic.Config) error) error {
	var config *certmagic.Config
	cache := certmagic.NewCache(certmagic.CacheOptions{
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return config, nil },
		Logger:           zap.NewNop(),
	})
	defer cache.Stop()
	config = certmagic.New(cache, certmagic.Config{
		Storage: s,
		Issuers: []certmagic.Issuer{ca},
		OCSP:    certmagic.OCSPConfig{DisableStapling: true},
		Logger:  zap.NewNop(),
	})
	return f(config)
}

func TestCertmagicRenewFailsButUnlockSucceedsAfterALoss(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newSession(t, memory.New(nil), nil)
	l := certmagiclock.New(s)
	if ok, err := l.TryLock(ctx, "a"); !ok || err != nil {
		t.Fatal(ok, err)
	}
	if ok, err := l.TryLock(ctx, "a"); ok || err != nil {
		t.Errorf("TryLock of what is locked: %v, %v", ok, err)
	}
	if err := l.RenewLockLease(ctx, "a", time.Minute); err != nil {
		t.Errorf("RenewLockLease: %v", err)
	}
	if err := l.RenewLockLease(ctx, "b", time.Minute); !errors.Is(err, mutex.ErrNotLocked) {
		t.Errorf("RenewLockLease of what is not locked: %v", err)
	}
	_ = s.Close(ctx) // Close ends all holds
	if err := l.RenewLockLease(ctx, "a", time.Minute); !errors.Is(err, mutex.ErrLost) {
		t.Errorf("RenewLockLease after a loss: %v", err)
	}
	if err := l.Unlock(ctx, "a"); err != nil {
		t.Errorf("Unlock after a loss: %v", err)
	}
}

// The first server loses its lock between two attempts to obtain a certificate. It must still end
// up with a certificate, and must not request a new one if a second server has obtained it
// meanwhile.
func TestCertmagicGetsItsCertificateAfterALoss(t *testing.T) {
	for _, second := range []bool{false, true} {
		t.Run(fmt.Sprint("second server=", second), func(t *testing.T) {
			files := sharedStorage{&certmagic.FileStorage{Path: t.TempDir()}}
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				var r reportLog
				var issued atomic.Int32
				b := newFlakyBackend(memory.New(nil))
				first, other := newSession(t, b, r.options()), newSession(t, b.Backend, nil)
				defer first.Close(ctx)
				defer other.Close(ctx)
				var all sync.WaitGroup
				serve := func(s *mutex.Session, ca certmagic.Issuer) {
					all.Go(func() {
						if err := obtainCert(ctx, certStorage{certmagiclock.New(s), files}, ca); err != nil {
							t.Error(err)
						}
					})
				}
				serve(first, &busyIssuer{fakeIssuer: fakeIssuer{func() { issued.Add(1) }}})
				time.Sleep(time.Second)
				// The second server still holds the lock when the first server makes its next
				// attempt.
				if second {
					serve(other, &fakeIssuer{func() { issued.Add(1); time.Sleep(5 * time.Minute) }})
				}
				b.down.Store(true)
				time.Sleep(15 * time.Second)
				r.want(t, "during the outage", mutex.ErrLost)
				b.down.Store(false)
				all.Wait()
				r.want(t, "in the end", mutex.ErrRecovered)
				if n := issued.Load(); n != 1 {
					t.Errorf("got %d certificates, want 1", n)
				}
			})
		})
	}
}

// After a failed RenewLockLease, other goroutines must still wait until the first goroutine calls
// Unlock. Unlock receives only the lock's name, so it would otherwise release the lock of the next
// goroutine.
func TestCertmagicKeepsGoroutinesOutUntilUnlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), newFlakyBackend(memory.New(nil))
		s := newSession(t, b, new(reportLog).options())
		defer s.Close(ctx)
		l := certmagiclock.New(s)
		if err := l.Lock(ctx, "a"); err != nil {
			t.Fatal(err)
		}
		next := make(chan error, 1)
		go func() { next <- l.Lock(ctx, "a") }()
		b.down.Store(true)
		time.Sleep(time.Minute)
		if err := l.RenewLockLease(ctx, "a", 0); !errors.Is(err, mutex.ErrLost) {
			t.Errorf("RenewLockLease during the outage: got %v, want ErrLost", err)
		}
		b.down.Store(false)
		time.Sleep(time.Minute)
		if len(next) > 0 {
			t.Fatalf("the second Lock returned %v before the first Unlock", <-next)
		}
		if err := errors.Join(l.Unlock(ctx, "a"), <-next, l.RenewLockLease(ctx, "a", 0), l.Unlock(ctx, "a")); err != nil {
			t.Error(err)
		}
	})
}

func Example_certmagic() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		panic(err)
	}
	defer locks.Close(ctx)
	dir, err := os.MkdirTemp("", "certificates") // or a directory that the servers share
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	s := certStorage{certmagiclock.New(locks), sharedStorage{&certmagic.FileStorage{Path: dir}}}
	fmt.Println(manageCert(ctx, s, &fakeIssuer{func() { fmt.Println("issued") }}))
	// Output:
	// issued
	// <nil>
}
