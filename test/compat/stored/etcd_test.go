package stored

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// etcdKeys are in the order of their creation. Each gets an etcd lease of its own, whose ID
// replaces LEASE.
var etcdKeys = [][2]string{
	// These have the format of commit dd2b8bc. ann holds "a/b c", and bob waits. Her hold of
	// "revoked" was revoked.
	{"offset", "1:4000000000000000"},
	{"locks/a%2Fb%20c/queue/204eefa27d654eff86c1bb946830b388", `{"v":1,"owner":"204eefa27d654eff86c1bb946830b388","ttl":600,"term":"LEASE","token":4000000000000000,` +
		`"shown":4000000000000000,"holder":{"host":"web1","pid":7,"label":"report"}}`},
	{"locks/a%2Fb%20c/queue/761abf38fc9ecbff87e3c16d88846d1a", `{"v":1,"owner":"761abf38fc9ecbff87e3c16d88846d1a","ttl":600,"term":"LEASE","offset":4000000000000000}`},
	{"locks/revoked/queue/9a9cbf6c81d1f370667e51efa8288d6d", `{"v":1,"owner":"9a9cbf6c81d1f370667e51efa8288d6d","ttl":600,"term":"LEASE","token":4000000000000000,"revoked":true}`},
	{"locks/revoked/spent/9a9cbf6c81d1f370667e51efa8288d6d", ""},

	// These have the format of commit 8b9103b. ann and bob hold "read".
	{"locks/read/queue/~read1/EWWQ6MCQEDKM33UBOM2F6VMJCX-0", `{"v":1,"owner":"4e8c16365fbcba9edf25dd6d291b4f4c","ttl":600,"term":"LEASE","token":4000000000000000}`},
	{"locks/read/queue/~read1/EWWQ6MCQEDKM33UBOM2F6VMJCX-1", `{"v":1,"owner":"86d3e60d2f5914391a36ddc1dda29f8a","ttl":600,"term":"LEASE","token":4000000000000000}`},
}

func TestEtcdKeysOpen(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), etcdtest.Start(t, etcdtest.Options{}).Client(t)
	for _, kv := range etcdKeys {
		lease, err := client.Grant(ctx, int64(storedTerm.Seconds()))
		must(t, err)
		value := strings.ReplaceAll(kv[1], "LEASE", fmt.Sprintf("%x", lease.ID))
		_, err = client.Put(ctx, "app/"+kv[0], value, clientv3.WithLease(lease.ID))
		must(t, err)
	}
	b, err := etcd.New(client, &etcd.Options{Prefix: "app/", Timeout: time.Minute})
	must(t, err)
	defer b.Close(context.Background())

	wantFree(t, b, "free")
	by := backend.Holder{Host: "web1", PID: 7, Label: "report"}
	if seen := wantHeld(t, b, "a/b c"); seen.Waiting != 1 || seen.Holder == nil || *seen.Holder != by {
		t.Errorf("Inspect: got %+v by %+v, want a waiter, and a hold by %+v", seen, seen.Holder, by)
	}
	wantOwnedBy(t, b, newLease("a/b c", "ann"))
	if got, err := b.Wait(ctx, newLease("a/b c", "bob")); err != nil || got.Token <= storedToken {
		t.Errorf("the stored waiter got the token %d and %v, want a token above %d", got.Token, err, storedToken)
	}

	if seen := wantHeld(t, b, "revoked"); !seen.Revoked {
		t.Errorf("Inspect: got %+v, want a revoked hold", seen)
	}
	if err := b.Renew(ctx, newLease("revoked", "ann")); !errors.Is(err, backend.ErrLost) {
		t.Errorf("Renew of a revoked hold: got %v, want ErrLost", err)
	}

	if seen := wantHeld(t, b, "read"); seen.Readers != 2 {
		t.Errorf("Inspect: got %+v, want two readers", seen)
	}
	reader := newLease("read", "third")
	reader.Reader = true
	if got, err := b.Acquire(ctx, reader); !got.Shared || err != nil {
		t.Errorf("a new reader got %+v and %v, want to join the stored ones", got, err)
	}
}
