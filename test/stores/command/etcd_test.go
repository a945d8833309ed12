//go:build unix

package command

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/test/internal/etcdtest"
	"github.com/distmutex/distmutex/test/internal/ports"
)

func TestDmutexAuthenticatesToEtcd(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	certs := newCertificates(t)
	c := etcdtest.Start(t, etcdtest.Options{Flags: []string{"--bcrypt-cost=4"}})
	m, client, ctx := c.Members[0], c.Client(t), t.Context()
	do := func(_ any, err error) {
		t.Helper()
		must(t, err)
	}
	do(client.UserAdd(ctx, "root", "root"))
	do(client.UserGrantRole(ctx, "root", "root"))
	do(client.UserAdd(ctx, "app", testPassword))
	do(client.RoleAdd(ctx, "locks"))
	do(client.RoleGrantPermission(ctx, "locks", "team/", clientv3.GetPrefixRangeEnd("team/"), clientv3.PermissionType(clientv3.PermReadWrite)))
	do(client.UserGrantRole(ctx, "app", "locks"))
	do(client.AuthEnable(ctx))

	h := newHost(t, "etcd://app@"+m.Addr+"/team", "DMUTEX_PASSWORD="+testPassword)
	h.wantLockSucceeds()
	h.wantDoctorReport(0, "healthy +a lock was taken")
	for query, ofClock := range map[string]bool{"/clock": true, "/revisions?clock-tokens=false": false} {
		token := mustParseInt(t, h.withURL("etcd://app@"+m.Addr+"/team"+query).mustRun("run", "a", "--", "sh", "-c", "echo $DMUTEX_TOKEN"))
		if token > 1e15 != ofClock {
			t.Errorf("%s: got the token %d", query, token)
		}
	}
	newHost(t, "etcd:///team", "ETCDCTL_ENDPOINTS=http://"+m.Addr, "ETCDCTL_USER=app:"+testPassword).wantLockSucceeds()
	h.withEnv("DMUTEX_PASSWORD="+testSecret).wantLockFails(69, "authentication failed")
	h.withEnv("DMUTEX_PASSWORD="+testSecret+" ").wantLockFails(69, "the password in DMUTEX_PASSWORD begins or ends with white space")
	h.withEnv("DMUTEX_PASSWORD="+testSecret).wantDoctorReport(69, "BROKEN .*authentication failed")
	h.withURL("etcd://app@"+m.Addr).wantLockFails(69, "needs readwrite on the prefix")
	h.withURL("etcd://app@"+m.Addr).wantDoctorReport(69, "BROKEN .*needs readwrite on the prefix")
	h.withURL("etcd://"+m.Addr+"/team").wantLockFails(69, "name a user in the URL or in ETCDCTL_USER")
	checkServerRestart(h, m.Kill, func() { m.Restart(t) })

	// Package etcdtest needs an address without TLS, so the member gets a second address with TLS
	// when it restarts.
	secure, flags := ports.Reserve(t), []string{"--log-level=warn", "--client-cert-auth",
		"--trusted-ca-file=" + certs.ca, "--cert-file=" + certs.cert, "--key-file=" + certs.key}
	m = etcdtest.Start(t, etcdtest.Options{Flags: flags}).Members[0]
	flags[0] = "--listen-client-urls=http://" + m.Addr + ",https://" + secure
	m.Kill()
	m.Restart(t)
	m.Await(t)
	h = newHost(t, "etcd://"+secure)
	h.wantLockSucceeds(certs.flags()...)
	h.withEnv("ETCDCTL_CACERT="+certs.ca, "ETCDCTL_CERT="+certs.cert, "ETCDCTL_KEY="+certs.key).wantDoctorReport(0, "healthy +a lock was taken")
	h.withEnv("ETCDCTL_CACERT="+certs.ca).wantLockSucceeds("--cert", certs.cert, "--key", certs.key)
	h.withURL("etcds://"+secure).wantLockFails(69, "name the authority with --cacert")
	h.withURL("etcds://app:"+testSecret+"@"+secure).wantLockFails(69, "name the authority with --cacert")
}

func TestDoctorDiagnosesEtcd(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := etcdtest.Start(t, etcdtest.Options{Members: 3})
	h := newHost(t, "etcd://"+strings.Join(c.Endpoints(), ","))
	h.wantDoctorReport(0, `healthy +has 3 members of etcd 3\S+, of which 1 may fail`)
	h.withURL("etcd://"+c.Members[0].Addr).wantDoctorReport(0, "AT RISK +is one address for 3 members")

	small := etcdtest.Start(t, etcdtest.Options{Flags: []string{"--quota-backend-bytes=1000000"}})
	h.withURL("etcd://"+small.Members[0].Addr).wantDoctorReport(0, "AT RISK .*since it has only 1: use three")
	wantMatch(t, h.withURL("etcd://"+c.Members[0].Addr+","+small.Members[0].Addr).start("doctor").wantExit(69, ""), "BROKEN +are not one cluster")
	if _, err := small.Client(t).Put(t.Context(), "large", strings.Repeat("x", 1100000)); err == nil {
		t.Fatal("etcd has stored more than its quota")
	}
	h.withURL("etcd://"+small.Members[0].Addr).wantDoctorReport(69, "BROKEN +has an alarm .*NOSPACE")

	follower := c.Follower(t)
	follower.Kill()
	wantMatch(t, h.mustRunWithRetry("doctor"), follower.Addr+" +AT RISK +can't be used")
}
