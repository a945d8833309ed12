package client_test

import (
	"crypto/tls"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// With TLS 1.3 a server sends session tickets after the handshake. On a connection that was dialed
// in advance they stay unread, which must not be mistaken for the server closing it.
func TestTLSConnectionsDialedAheadAreUsed(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		ca := redistest.NewCA(t)
		_, port := redistest.StartTLS(t, f, ca)
		c := &tls.Config{RootCAs: ca.Pool, ServerName: "localhost"}
		// Open makes such a client for rediss://…?min_idle_conns=3.
		client := goredis.NewClient(&goredis.Options{
			Addr: "localhost:" + port, TLSConfig: c, MinIdleConns: 3, MaxRetries: -1, Dialer: client.Dialer(time.Minute, c),
		})
		defer client.Close()
		time.Sleep(200 * time.Millisecond)
		for range 20 {
			if err := client.Ping(t.Context()).Err(); err != nil {
				t.Error(err)
			}
			time.Sleep(120 * time.Millisecond)
		}
		if s := client.PoolStats(); s.StaleConns != 0 {
			t.Errorf("%d connections were thrown away in 20 calls", s.StaleConns)
		}
	})
}
