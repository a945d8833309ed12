//go:build unix

package stores

import (
	"context"
	"net"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

var etcdCells = []cell{}

func etcdSite(t *testing.T) *site {
	cluster := etcdtest.Start(t, etcdtest.Options{Flags: []string{"--bcrypt-cost=4"}})
	admin, ctx := cluster.Client(t), t.Context()
	do := func(_ any, err error) {
		t.Helper()
		must(t, err)
	}
	do(admin.UserAdd(ctx, "root", "root"))
	do(admin.UserGrantRole(ctx, "root", "root"))
	do(admin.UserAdd(ctx, "app", password))
	do(admin.RoleAdd(ctx, "locks"))
	do(admin.RoleGrantPermission(ctx, "locks", "distmutex", clientv3.GetPrefixRangeEnd("distmutex"), clientv3.PermissionType(clientv3.PermReadWrite)))
	do(admin.UserGrantRole(ctx, "app", "locks"))
	do(admin.AuthEnable(ctx))
	return &site{
		url: "etcd://app@" + cluster.Members[0].Addr, env: []string{"DMUTEX_PASSWORD=" + password}, etcd: cluster, connections: 2,
		open: func(t *testing.T, c client) backend.Backend {
			dial := func(ctx context.Context, address string) (net.Conn, error) {
				return c.wire.DialContext(ctx, "tcp", address)
			}
			conn, err := clientv3.New(clientv3.Config{
				Endpoints: cluster.Endpoints(), Username: "app", Password: password, Logger: zap.NewNop(),
				DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
			})
			must(t, err)
			t.Cleanup(func() { conn.Close() })
			if c.wrongPassword { // New logs in, so the password has to go wrong afterwards
				t.Fatal("a wrong password needs a user whose password is changed")
			}
			b, err := etcd.New(conn, &etcd.Options{Timeout: c.timeout})
			must(t, err)
			closeAtEnd(t, b)
			return b
		},
	}
}
