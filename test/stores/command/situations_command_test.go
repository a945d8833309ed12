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

	"github.com/distmutex/distmutex/test/internal/s3test"
)

var commandCells = []cell{
	{looking, nil, "dmutex", testLookingCreatesNothing},
	{certificatesRenewed, nil, "dmutex", testRenewedCertificates},
	{ownSettings, []string{"PostgreSQL"}, "the URLs of psql", testURLsOfPsql},
	{ownSettings, []string{"MySQL"}, "its PEM files", testPEMFilesOfMySQL},
	{besideOtherLock, []string{"etcd"}, "doctor checks the prefix", testDoctorChecksThePrefix},
	{leastRights, []string{"Kubernetes"}, "dmutex", testRoleForOneLease},
}

func (s *site) host(t *testing.T) host { return newHost(t, s.url, s.env...) }

func etcdRoot(t *testing.T, s *site) *clientv3.Client {
	root, err := clientv3.New(clientv3.Config{Endpoints: s.etcd.Endpoints(), Username: "root", Password: "root", Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { root.Close() })
	return root
}

// unused returns a host whose locks are where nothing has been yet, and a function that counts what
// is stored there.
func unused(t *testing.T, s *site) (host, func() int) {
	h, ctx := s.host(t), t.Context()
	switch {
	case s.redis != nil:
		urls := startRedis(t, len(s.redis))
		return newHost(t, strings.Join(urls, " ")), func() (n int) {
			for _, url := range urls {
				c := goredis.NewClient(&goredis.Options{Addr: strings.TrimPrefix(url, "redis://"), DialTimeout: patience, ReadTimeout: patience})
				defer c.Close()
				keys, err := c.DBSize(ctx).Result()
				must(t, err)
				n += int(keys)
			}
			return n
		}
	case s.sql != nil:
		db := s.sql.Open(t)
		return h.at(s.url + "?table=looked_at"), func() (n int) {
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
		return h.at(s.url + "/distmutex-looked-at"), func() int {
			found, err := root.Get(ctx, "distmutex-looked-at", clientv3.WithPrefix())
			must(t, err)
			return len(found.Kvs)
		}
	case s.s3 != nil:
		return h.at(s.url + "/looked-at"), func() int {
			found, err := s.s3.Client(t).ListObjectsV2(ctx, &awss3.ListObjectsV2Input{Bucket: new(s3test.Bucket), Prefix: new("looked-at")})
			must(t, err)
			return len(found.Contents)
		}
	}
	dir := t.TempDir()
	return h.at("sqlite:" + filepath.Join(dir, "locks.db")), func() int {
		files, err := os.ReadDir(dir)
		must(t, err)
		return len(files)
	}
}

func testLookingCreatesNothing(t *testing.T, s *site) {
	began := time.Now()
	h, stored := unused(t, s)
	said := ""
	if s.sql != nil || s.name == "SQLite" {
		said = "no lock has been taken here yet"
	}
	const quarantine = 30 * time.Second // servers that have run for longer may be trusted
	before := 0
	if len(s.redis) > 1 { // new servers look as if they had lost their locks, so their "free" is no evidence
		for _, args := range [][]string{{"status", "a"}, {"list"}} {
			await(t, "word of the quarantine", func() bool {
				p := h.start(args...)
				switch code := p.code(); {
				case code == 0 && time.Since(began) > quarantine: // they are no longer new
					began = time.Now()
					h, stored = unused(t, s)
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
		h.ask("declare-new")
		before = stored()
	}
	watch := h.watch("a")
	matches(t, h.askSaying(said, "status", "a", "b"), "^a  free\nb  free\n$")
	matches(t, h.askSaying(said, "list"), "^NAME .*\n$")
	if n := stored() - before; n != 0 {
		t.Fatalf("looking has left %d things behind", n)
	}
	if before == 0 {
		h.ask("declare-new")
	}
	h.ok("acquire", "--for", "1h", "a")
	watch.shows("a  held")
	if stored() == before {
		t.Error("the test does not see what a lock stores")
	}
	if got := watch.stderr.String(); !strings.Contains(got, said) || strings.Count(got, "\n") != min(len(said), 1) {
		t.Errorf("watch said %q, want %q once", got, said)
	}
}

// behind returns a host that reaches its site through f, with the files ca.pem, cert.pem and key.pem
// of its folder, and the flags that name them.
func behind(t *testing.T, f *front) (h host, flags []string) {
	s := f.site
	h, flags = s.host(t), []string{"--cacert", "ca.pem", "--cert", "cert.pem", "--key", "key.pem"}
	switch {
	case s.kube != nil:
		return h.with("KUBECONFIG=" + h.write("kubeconfig", fmt.Sprintf(`{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
			clusters: [{name: a, cluster: {server: "https://%s", certificate-authority: ca.pem}}],
			users: [{name: a, user: {token: %q, client-certificate: cert.pem, client-key: key.pem}}]}`, f.before(s.kube.Addr), s.kube.Config.BearerToken))), nil
	case s.s3 != nil:
		return h.at(s.url + "?endpoint=https://" + f.before(s.s3.Addr)), flags
	}
	var urls []string
	for url := range strings.FieldsSeq(strings.ReplaceAll(s.url, "redis://", "rediss://")) {
		_, rest, _ := strings.Cut(url, "@")
		addr, _, _ := strings.Cut(rest, "/")
		urls = append(urls, strings.Replace(url, addr, f.before(addr), 1))
	}
	return h.at(strings.Join(urls, " ")), flags
}

// The authority and both certificates are replaced, with the overlap that operators allow for.
func testRenewedCertificates(t *testing.T, s *site) {
	old, renewed, f := newCertificates(t), newCertificates(t), &front{t: t, site: s}
	f.present(old, old, renewed)
	h, flags := behind(t, f)
	install := func(name, text string) { must(t, os.Rename(h.write("next", text), filepath.Join(h.dir, name))) }
	install("ca.pem", content(t, old.ca))
	install("cert.pem", content(t, old.cert))
	install("key.pem", content(t, old.key))
	watch := h.watch(append(flags, "renewed")...)

	install("ca.pem", content(t, old.ca)+content(t, renewed.ca))
	install("cert.pem", content(t, renewed.cert))
	install("key.pem", content(t, renewed.key))
	direct := s.host(t)
	credential := direct.ok("acquire", "--for", "1h", "renewed")
	watch.shows("renewed  held") // so no connection that began with the old files is still being made

	if s.kube != nil { // client-go reads the authority on a schedule of its own
		f.present(old, renewed)
	} else {
		f.present(renewed, renewed)
	}
	f.closeConnections()
	direct.with("DMUTEX_CREDENTIAL=" + credential).ok("release")
	watch.shows("(?s)renewed  held.*renewed  free")
}

func testURLsOfPsql(t *testing.T, s *site) {
	h := s.host(t)
	ip, port, _ := net.SplitHostPort(s.sql.Addr)
	execute(t, s.sql.Open(t), `CREATE USER "ann@example.org" SUPERUSER PASSWORD '`+password+`'`)
	h.write("services", fmt.Sprintf("[locks]\nhostaddr=%s\nport=%s\nuser=app\ndbname=postgres\nkeepalives=1\n", ip, port))
	h = h.with("PGSERVICEFILE=services")
	for _, url := range []string{
		s.url + "?keepalives=1&keepalives_idle=30&tcp_user_timeout=9000&gssencmode=disable&sslcompression=0&fallback_application_name=cron" +
			"&ssl_min_protocol_version=TLSv1.2&client_encoding=auto&hostaddr=" + ip,
		"postgresql://" + s.sql.Addr + "/postgres?user=ann@example.org",
		"postgresql://?service=locks",
	} {
		h.at(url).ok("run", "psql", "--", "true")
	}
}

func testPEMFilesOfMySQL(t *testing.T, s *site) {
	c, f := newCertificates(t), &front{t: t, site: s}
	f.present(c, c)
	h, flags := behind(t, f)
	for name, path := range map[string]string{"ca.pem": c.ca, "cert.pem": c.cert, "key.pem": c.key} {
		h.write(name, content(t, path)+"\x00")
	}
	h.ok(slices.Concat([]string{"run"}, flags, []string{"pem", "--", "true"})...)
}

func testDoctorChecksThePrefix(t *testing.T, s *site) {
	h, url := newHost(t, "", "DMUTEX_PASSWORD=root"), "etcd://root@"+s.etcd.Members[0].Addr
	h.at(url+"//twin").ok("acquire", "--for", "1h", "a")
	if report := h.at(url + "//twin").ask("doctor"); strings.Contains(report, "prefix") {
		t.Errorf("got\n%swant no word about the only prefix", report)
	}
	h.at(url+"/twin").doctor(0, `AT RISK +has locks under the prefix "/twin/".* write etcd://HOST//twin,`)
	advised := url + h.at(url+"/twin").advice(`write etcd://HOST(\S+),`)
	h.at(advised).start("run", "-n", "a", "--", "true").want(75, "")

	lease, err := concurrency.NewSession(etcdRoot(t, s), concurrency.WithTTL(int(longTerm.Seconds())))
	must(t, err)
	defer lease.Close()
	must(t, concurrency.NewMutex(lease, "/former").Lock(t.Context()))
	h.at(url+"//former/new").doctor(0, `AT RISK +has a concurrency.Mutex or Election named "/former"`)
}

func testRoleForOneLease(t *testing.T, s *site) {
	n := s.kube.NewNamespace(t, "one-lease-for-dmutex")
	s.kube.Kubectl(t, "", "patch", "-n", n.Name, "role", "distmutex", "--type=merge", "-p", `{"rules": [
		{"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create"]},
		{"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": ["nightly"], "verbs": ["get", "patch", "watch"]}]}`)
	h := newHost(t, n.URL, n.Env...)
	await(t, "new Role in the server's cache", func() bool { return h.start("status", "other").code() == 69 })
	h.ok("run", "nightly", "--", "true")
	h.doctor(0, `unknown +lets this user take only some Leases \(nightly\)`)
	matches(t, h.ask("doctor", "--lock", "nightly"), "healthy +a lock was taken")
}

// Hosts that use the old store, both or the new one work side by side. Each store has its own password.
func TestMoveWithDmutex(t *testing.T) {
	long(t)
	t.Parallel()
	quorum := func(t *testing.T) *site { return redisSite(t, 3) }
	for name, sites := range map[string][2]func(*testing.T) *site{
		"from a quorum to PostgreSQL": {quorum, postgreSQLSite},
		"from SQLite to a quorum":     {sqliteSite, quorum},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			from, to := sites[0](t), sites[1](t)
			newPassword, missing := password, ""
			if to.sql != nil {
				newPassword, missing = "other-"+password, "the table distmutex_locks"
				execute(t, to.sql.Open(t), "ALTER USER app PASSWORD '"+newPassword+"'")
			}
			config := "backend = " + to.url + "\npassword = '" + newPassword + "'\n"
			old := from.host(t)
			both := old.with("DMUTEX_MOVE_TO=" + old.write("new.conf", config))
			moved := newHost(t, "")
			onlyNew := func(args ...string) *process {
				return moved.start(slices.Concat(args[:1], []string{"--config", moved.write("new.conf", config)}, args[1:])...)
			}

			credential := old.ok("acquire", "--for", "1h", "before")
			matches(t, both.askSaying(missing, "status", "before"), "^before  held")
			both.start("run", "-n", "before", "--", "true").want(75, "")
			both.with("DMUTEX_CREDENTIAL=" + credential).ok("release")
			both.doctor(0, "store +healthy +a lock was taken", "healthy +a lock was taken")

			token := number(t, both.ok("run", "--min-hold", "1h", "during", "--", "sh", "-c", "echo $DMUTEX_TOKEN"))
			old.start("run", "-n", "during", "--", "true").want(75, "")
			onlyNew("run", "-n", "during", "--", "true").want(75, "")
			matches(t, both.ask("list", "during"), fmt.Sprintf(`^NAME .*\nduring +parked .* %d +sh .*\n$`, token))
			matches(t, both.ok("revoke", "during"), "^during  revoked")
			if next := number(t, onlyNew("run", "during", "--", "sh", "-c", "echo $DMUTEX_TOKEN").want(0, "")); next <= token {
				t.Errorf("got token %d in the new store after %d", next, token)
			}

			watch := both.watch("after")
			onlyNew("acquire", "--for", "1h", "after").want(0, "")
			watch.shows("after  held")
			both.start("run", "-n", "after", "--", "true").want(75, "")
			testAcquireAndRelease(t, both)
			testExclusionAndTokens(t, both)
		})
	}
}
