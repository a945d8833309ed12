//go:build unix

package command

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/test/internal/s3test"
)

var commandTests = []storeTest{
	{inspectionOnly, nil, "dmutex", testInspectionCreatesNothing},
	{certificatesRenewed, nil, "dmutex", testRenewedCertificates},
	{nativeToolSettings, []string{"PostgreSQL"}, "the URLs of psql", testURLsOfPsql},
	{nativeToolSettings, []string{"MySQL"}, "its PEM files", testPEMFilesOfMySQL},
	{besideNativeLock, []string{"etcd"}, "doctor checks the prefix", testDoctorChecksThePrefix},
	{leastPrivilege, []string{"Kubernetes"}, "dmutex", testRoleForOneLease},
}

func (s *deployment) host(t *testing.T) host { return newHost(t, s.url, s.env...) }

func etcdRoot(t *testing.T, s *deployment) *clientv3.Client {
	root, err := clientv3.New(clientv3.Config{Endpoints: s.etcd.Endpoints(), Username: "root", Password: "root", Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { root.Close() })
	return root
}

// hostOnEmptyStore returns a host that keeps its locks in a place that has never been used, and a
// function that counts the items stored there.
func hostOnEmptyStore(t *testing.T, s *deployment) (host, func() int) {
	h, ctx := s.host(t), t.Context()
	switch {
	case s.redisAddrs != nil:
		urls := startRedisBy(t, redistest.Start, len(s.redisAddrs))
		return newHost(t, strings.Join(urls, " ")), func() (n int) {
			for _, url := range urls {
				c := goredis.NewClient(&goredis.Options{Addr: strings.TrimPrefix(url, "redis://"), DialTimeout: waitLimit, ReadTimeout: waitLimit})
				defer c.Close()
				keys, err := c.DBSize(ctx).Result()
				must(t, err)
				n += int(keys)
			}
			return n
		}
	case s.sql != nil:
		db := s.sql.Open(t)
		return h.withURL(s.url + "?table=looked_at"), func() (n int) {
			must(t, db.QueryRow("SELECT count(*) FROM information_schema.tables WHERE table_name = 'looked_at'").Scan(&n))
			return n
		}
	case s.kube != nil:
		n := s.kube.NewNamespace(t, "looked-at")
		return newHost(t, n.URL, n.Env...), func() int {
			return len(strings.Fields(s.kube.Kubectl(t, "", "get", "leases", "-n", n.Name, "-o", "name")))
		}
	case s.etcd != nil:
		root := etcdRoot(t, s)
		return h.withURL(s.url + "/distmutex-looked-at"), func() int {
			found, err := root.Get(ctx, "distmutex-looked-at", clientv3.WithPrefix())
			must(t, err)
			return len(found.Kvs)
		}
	case s.s3 != nil:
		return h.withURL(s.url + "/looked-at"), func() int {
			found, err := s.s3.Client(t).ListObjectsV2(ctx, &awss3.ListObjectsV2Input{Bucket: new(s3test.Bucket), Prefix: new("looked-at")})
			must(t, err)
			return len(found.Contents)
		}
	}
	dir := t.TempDir()
	return h.withURL("sqlite:" + filepath.Join(dir, "locks.db")), func() int {
		files, err := os.ReadDir(dir)
		must(t, err)
		return len(files)
	}
}

func testInspectionCreatesNothing(t *testing.T, s *deployment) {
	began := time.Now()
	h, stored := hostOnEmptyStore(t, s)
	said := ""
	if s.sql != nil || s.name == "SQLite" {
		said = "no lock has been taken here yet"
	}
	const quarantine = 30 * time.Second // how long a quorum distrusts a newly started server
	before := 0
	// On a quorum, status and list must report the quarantine. New servers look like servers that
	// have lost their locks, so they can't prove that a key is free.
	if len(s.redisAddrs) > 1 {
		for _, args := range [][]string{{"status", "a"}, {"list"}} {
			waitFor(t, "word of the quarantine", func() bool {
				p := h.start(args...)
				switch code := p.awaitExitCode(); {
				// If the quarantine is already over, start new servers.
				case code == 0 && time.Since(began) > quarantine:
					began = time.Now()
					h, stored = hostOnEmptyStore(t, s)
					return false
				case code != 69:
					t.Fatalf("dmutex %q on new servers: exit code %d, want 69", args, code)
				}
				if n := stored(); n != 0 {
					t.Fatalf("dmutex %q on new servers has left %d things behind", args, n)
				}
				return strings.Contains(p.stderr.String(), "quarantined")
			})
		}
		h.mustRunWithRetry("declare-new")
		before = stored()
	}
	watch := h.startWatch("a")
	wantMatch(t, h.mustRunWithRetryAndStderr(said, "status", "a", "b"), "^a  free\nb  free\n$")
	wantMatch(t, h.mustRunWithRetryAndStderr(said, "list"), "^NAME .*\n$")
	if n := stored() - before; n != 0 {
		t.Fatalf("looking has left %d things behind", n)
	}
	if before == 0 {
		h.mustRunWithRetry("declare-new")
	}
	h.mustRun("acquire", "--for", "1h", "a")
	watch.awaitOutput("a  held")
	if stored() == before {
		t.Error("the test does not see what a lock stores")
	}
	if got := watch.stderr.String(); !strings.Contains(got, said) || strings.Count(got, "\n") != min(len(said), 1) {
		t.Errorf("watch said %q, want %q once", got, said)
	}
}

// hostBehindProxy returns a host that reaches the store through f. It also returns the flags that
// name the files ca.pem, cert.pem and key.pem in the host's folder.
func hostBehindProxy(t *testing.T, f *tlsProxy) (h host, flags []string) {
	s := f.deployment
	h, flags = s.host(t), []string{"--cacert", "ca.pem", "--cert", "cert.pem", "--key", "key.pem"}
	switch {
	case s.kube != nil:
		return h.withEnv("KUBECONFIG=" + h.writeFile("kubeconfig", fmt.Sprintf(`{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
			clusters: [{name: a, cluster: {server: "https://%s", certificate-authority: ca.pem}}],
			users: [{name: a, user: {token: %q, client-certificate: cert.pem, client-key: key.pem}}]}`, f.listenFor(s.kube.Addr), s.kube.Config.BearerToken))), nil
	case s.s3 != nil:
		return h.withURL(s.url + "?endpoint=https://" + f.listenFor(s.s3.Addr)), flags
	}
	var urls []string
	for url := range strings.FieldsSeq(strings.ReplaceAll(s.url, "redis://", "rediss://")) {
		_, rest, _ := strings.Cut(url, "@")
		addr, _, _ := strings.Cut(rest, "/")
		urls = append(urls, strings.Replace(url, addr, f.listenFor(addr), 1))
	}
	return h.withURL(strings.Join(urls, " ")), flags
}

// The test replaces the certificate authority, and the certificates of server and client. For a
// while both the old and the new authority are trusted, as in a real rotation.
func testRenewedCertificates(t *testing.T, s *deployment) {
	old, renewed, f := newCertificates(t), newCertificates(t), &tlsProxy{t: t, deployment: s}
	f.useCertificates(old, old, renewed)
	h, flags := hostBehindProxy(t, f)
	install := func(name, text string) { must(t, os.Rename(h.writeFile("next", text), filepath.Join(h.dir, name))) }
	install("ca.pem", mustReadFile(t, old.ca))
	install("cert.pem", mustReadFile(t, old.cert))
	install("key.pem", mustReadFile(t, old.key))
	watch := h.startWatch(append(flags, "renewed")...)

	install("ca.pem", mustReadFile(t, old.ca)+mustReadFile(t, renewed.ca))
	install("cert.pem", mustReadFile(t, renewed.cert))
	install("key.pem", mustReadFile(t, renewed.key))
	direct := s.host(t)
	credential := direct.mustRun("acquire", "--for", "1h", "renewed")
	// Wait for this output, so that no connection is still being set up with the old certificate
	// files.
	watch.awaitOutput("renewed  held")

	// On Kubernetes, keep the old server certificate, since the test can't control when client-go
	// reloads the CA file.
	if s.kube != nil {
		f.useCertificates(old, renewed)
	} else {
		f.useCertificates(renewed, renewed)
	}
	f.closeConnections()
	direct.withEnv("DMUTEX_CREDENTIAL=" + credential).mustRun("release")
	watch.awaitOutput("(?s)renewed  held.*renewed  free")
}

func testURLsOfPsql(t *testing.T, s *deployment) {
	h := s.host(t)
	ip, port, _ := net.SplitHostPort(s.sql.Addr)
	mustExec(t, s.sql.Open(t), `CREATE USER "ann@example.org" SUPERUSER PASSWORD '`+testPassword+`'`)
	h.writeFile("services", fmt.Sprintf("[locks]\nhostaddr=%s\nport=%s\nuser=app\ndbname=postgres\nkeepalives=1\n", ip, port))
	h = h.withEnv("PGSERVICEFILE=services")
	for _, url := range []string{
		s.url + "?keepalives=1&keepalives_idle=30&tcp_user_timeout=9000&gssencmode=disable&sslcompression=0&fallback_application_name=cron" +
			"&ssl_min_protocol_version=TLSv1.2&client_encoding=auto&hostaddr=" + ip,
		"postgresql://" + s.sql.Addr + "/postgres?user=ann@example.org",
		"postgresql://?service=locks",
	} {
		h.withURL(url).mustRun("run", "psql", "--", "true")
	}
}

func testPEMFilesOfMySQL(t *testing.T, s *deployment) {
	c, f := newCertificates(t), &tlsProxy{t: t, deployment: s}
	f.useCertificates(c, c)
	h, flags := hostBehindProxy(t, f)
	for name, path := range map[string]string{"ca.pem": c.ca, "cert.pem": c.cert, "key.pem": c.key} {
		h.writeFile(name, mustReadFile(t, path)+"\x00")
	}
	h.mustRun(slices.Concat([]string{"run"}, flags, []string{"pem", "--", "true"})...)
}

func testDoctorChecksThePrefix(t *testing.T, s *deployment) {
	h, url := newHost(t, "", "DMUTEX_PASSWORD=root"), "etcd://root@"+s.etcd.Members[0].Addr
	h.withURL(url+"//twin").mustRun("acquire", "--for", "1h", "a")
	if report := h.withURL(url + "//twin").mustRunWithRetry("doctor"); strings.Contains(report, "prefix") {
		t.Errorf("got\n%swant no word about the only prefix", report)
	}
	h.withURL(url+"/twin").wantDoctorReport(0, `AT RISK +has locks under the prefix "/twin/".* write etcd://HOST//twin,`)
	advised := url + h.withURL(url+"/twin").doctorAdvice(`write etcd://HOST(\S+),`)
	h.withURL(advised).start("run", "-n", "a", "--", "true").wantExit(75, "")

	lease, err := concurrency.NewSession(etcdRoot(t, s), concurrency.WithTTL(int(longTTL.Seconds())))
	must(t, err)
	defer lease.Close()
	must(t, concurrency.NewMutex(lease, "/former").Lock(t.Context()))
	h.withURL(url+"//former/new").wantDoctorReport(0, `AT RISK +has a concurrency.Mutex or Election named "/former"`)
}

func testRoleForOneLease(t *testing.T, s *deployment) {
	n := s.kube.NewNamespace(t, "one-lease-for-dmutex")
	s.kube.Kubectl(t, "", "patch", "-n", n.Name, "role", "distmutex", "--type=merge", "-p", `{"rules": [
		{"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create"]},
		{"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": ["nightly"], "verbs": ["get", "patch", "watch"]}]}`)
	h := newHost(t, n.URL, n.Env...)
	waitFor(t, "new Role in the server's cache", func() bool { return h.start("status", "other").awaitExitCode() == 69 })
	h.mustRun("run", "nightly", "--", "true")
	h.wantDoctorReport(0, `unknown +lets this user take only some Leases \(nightly\)`)
	wantMatch(t, h.mustRunWithRetry("doctor", "--lock", "nightly"), "healthy +a lock was taken")
}

// Some hosts use the old store, some the new store, and some both, each store with its own
// password. The hosts that use both must exclude all the others.
func TestDmutexKeepsExclusionDuringAMoveBetweenStores(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	quorum := func(t *testing.T) *deployment { return deployRedis(t, 3) }
	for name, sites := range map[string][2]func(*testing.T) *deployment{
		"from a quorum to PostgreSQL": {quorum, deployPostgreSQL},
		"from SQLite to a quorum":     {deploySQLite, quorum},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			from, to := sites[0](t), sites[1](t)
			newPassword, missing := testPassword, ""
			if to.sql != nil {
				newPassword, missing = "other-"+testPassword, "the table distmutex_locks"
				mustExec(t, to.sql.Open(t), "ALTER USER app PASSWORD '"+newPassword+"'")
			}
			config := "backend = " + to.url + "\npassword = '" + newPassword + "'\n"
			old := from.host(t)
			both := old.withEnv("DMUTEX_MOVE_TO=" + old.writeFile("new.conf", config))
			moved := newHost(t, "")
			onlyNew := func(args ...string) *dmutexProcess {
				return moved.start(slices.Concat(args[:1], []string{"--config", moved.writeFile("new.conf", config)}, args[1:])...)
			}

			credential := old.mustRun("acquire", "--for", "1h", "before")
			wantMatch(t, both.mustRunWithRetryAndStderr(missing, "status", "before"), "^before  held")
			both.start("run", "-n", "before", "--", "true").wantExit(75, "")
			both.withEnv("DMUTEX_CREDENTIAL=" + credential).mustRun("release")
			both.wantDoctorReport(0, "store +healthy +a lock was taken", "healthy +a lock was taken")

			token := mustParseInt(t, both.mustRun("run", "--min-hold", "1h", "during", "--", "sh", "-c", "echo $DMUTEX_TOKEN"))
			old.start("run", "-n", "during", "--", "true").wantExit(75, "")
			onlyNew("run", "-n", "during", "--", "true").wantExit(75, "")
			wantMatch(t, both.mustRunWithRetry("list", "during"), fmt.Sprintf(`^NAME .*\nduring +parked .* %d +sh .*\n$`, token))
			wantMatch(t, both.mustRun("revoke", "during"), "^during  revoked")
			if next := mustParseInt(t, onlyNew("run", "during", "--", "sh", "-c", "echo $DMUTEX_TOKEN").wantExit(0, "")); next <= token {
				t.Errorf("got token %d in the new store after %d", next, token)
			}

			watch := both.startWatch("after")
			onlyNew("acquire", "--for", "1h", "after").wantExit(0, "")
			watch.awaitOutput("after  held")
			both.start("run", "-n", "after", "--", "true").wantExit(75, "")
			testAcquireAndRelease(t, both)
			testExclusionAndTokens(t, both)
		})
	}
}
