package manual_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"testing"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// openWithRootCAs opens a Redis backend that trusts the certificate authorities in pool.
func openWithRootCAs(ctx context.Context, url string, pool *x509.CertPool) (redis.Closer, error) {
	return redis.Open(ctx, &redis.Options{TLS: &tls.Config{RootCAs: pool}}, url)
}

func TestTLSSnippetTrustsItsOwnAuthority(t *testing.T) {
	ca := redistest.NewCA(t)
	s, port := redistest.StartTLS(t, redistest.Flavours()[0], ca)
	s.DeclareNew()
	b, err := openWithRootCAs(t.Context(), "rediss://localhost:"+port, ca.Pool)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(t.Context())
	m, err := mutex.New(b, "report", nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := m.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
}
