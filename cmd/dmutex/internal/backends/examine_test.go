package backends

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
)

// These tests use fakes for the server states that are hard to produce on a real server.
// test/stores/command tests the other states.

// wantFindings checks that the findings which are not healthy match the patterns, in their order.
// It ignores a slow answer, which a loaded machine can cause.
func wantFindings(t *testing.T, found []doctor.Finding, patterns ...string) {
	t.Helper()
	var got []string
	for _, f := range found {
		if f.Verdict != doctor.Healthy && !strings.HasPrefix(f.Text, "takes ") {
			got = append(got, string(f.Verdict)+" "+f.Text)
		}
	}
	if !slices.EqualFunc(got, patterns, func(text, pattern string) bool { return regexp.MustCompile("^" + pattern).MatchString(text) }) {
		t.Errorf("got %q, want %q", got, patterns)
	}
}

func examineURL(t *testing.T, url string) []doctor.Finding {
	t.Helper()
	c, err := Flags{URLs: []string{url}}.Resolve(nil)
	if err != nil {
		t.Fatal(err)
	}
	return c.Examine(t.Context(), "a")
}

// wrongClockFinding matches doctor's finding for a server whose Date header is dateAnHourAhead. It
// allows some error, since the header has whole seconds and a reply may be late.
const wrongClockFinding = `at_risk has a clock that is (59m|1h0m)\S+ off`

func dateAnHourAhead() []string {
	return []string{time.Now().Add(time.Hour).UTC().Format(http.TimeFormat)}
}

func TestDoctorReportsKubernetesProblems(t *testing.T) {
	for name, c := range map[string]struct {
		denied []string // the denied verbs; "review" denies the access review itself
		want   []string
	}{
		"healthy":   {},
		"clock":     {want: []string{wrongClockFinding}},
		"no date":   {want: []string{"at_risk sends no Date header"}},
		"no review": {denied: []string{"review"}, want: []string{"unknown does not tell this user's rights: .*403"}},
		"no patch":  {denied: []string{"patch"}},
		"no write":  {denied: []string{"patch", "update", "list"}, want: []string{"at_risk does not let this user patch, list leases: bind"}},
		"no list":   {denied: []string{"list", "delete"}, want: []string{"at_risk .*so dmutex list fails", "at_risk .*so unused Leases stay"}},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch name {
				case "clock":
					w.Header()["Date"] = dateAnHourAhead()
				case "no date":
					w.Header()["Date"] = nil
				}
				question, _ := io.ReadAll(r.Body)
				if r.Method == http.MethodPost && slices.Contains(c.denied, "review") {
					w.WriteHeader(http.StatusForbidden)
				}
				denied := slices.ContainsFunc(c.denied, func(verb string) bool { return strings.Contains(string(question), `"`+verb+`"`) })
				fmt.Fprintf(w, `{"gitVersion": "v1.34.3", "status": {"allowed": %t}}`, !denied)
			}))
			defer server.Close()
			config := fmt.Sprintf("{current-context: a, contexts: [{name: a, context: {cluster: a}}], clusters: [{name: a, cluster: {server: %q}}]}", server.URL)
			if err := os.WriteFile(filepath.Join(isolateEnv(t), "kubeconfig"), []byte(config), 0o600); err != nil {
				t.Fatal(err)
			}
			wantFindings(t, examineURL(t, "kubernetes://locks"), c.want...)
		})
	}
}

func TestDoctorReportsS3Problems(t *testing.T) {
	isolateEnv(t, "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret")
	for fault, want := range map[string][]string{
		"none":       nil,
		"clock":      {wrongClockFinding},
		"list-type":  {"at_risk does not let this user list.*allow s3:ListBucket"},
		"versioning": {"unknown .*allow s3:GetBucketVersioning"},
	} {
		t.Run(fault, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if fault == "clock" {
					w.Header()["Date"] = dateAnHourAhead()
				}
				if r.URL.Query().Has(fault) {
					w.WriteHeader(http.StatusForbidden)
					fmt.Fprint(w, "<Error><Code>AccessDenied</Code></Error>")
				} else {
					fmt.Fprint(w, "<Empty/>")
				}
			}))
			defer server.Close()
			wantFindings(t, examineURL(t, "s3://bucket?endpoint="+server.URL), want...)
		})
	}
}

func TestURLOfS3SetsTheEncryptionHeaders(t *testing.T) {
	isolateEnv(t, "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret")
	sent := make(chan string, 100)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPut {
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, "<Error><Code>NoSuchKey</Code></Error>")
			return
		}
		sent <- r.Header.Get("x-amz-server-side-encryption") + " " + r.Header.Get("x-amz-server-side-encryption-aws-kms-key-id")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, "<Error><Code>AccessDenied</Code></Error>")
	}))
	defer server.Close()
	c, err := Flags{URLs: []string{"s3://bucket?sse=aws:kms&sse-kms-key-id=alias/locks&endpoint=" + server.URL}}.Resolve(nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := c.Open(t.Context(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(t.Context())
	// Repeat the call, since a stall can make an attempt time out.
	for err = backend.ErrUnavailable; errors.Is(err, backend.ErrUnavailable); {
		_, err = b.Acquire(t.Context(), backend.Lease{Key: "a", Owner: "me", TTL: time.Minute})
	}
	if len(sent) == 0 || <-sent != "aws:kms alias/locks" || !strings.Contains(explain.Error(err), "?sse=") {
		t.Errorf("got %v, want a write with both headers, and advice after its refusal", err)
	}
}

// fakeEtcd is an etcd member. It denies Status if status is nil, and MemberList if members is nil.
type fakeEtcd struct {
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedClusterServer
	status  *pb.StatusResponse
	members []*pb.Member
}

func (f *fakeEtcd) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	if f.status == nil {
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	return f.status, nil
}

func (f *fakeEtcd) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if f.members == nil {
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	return &pb.MemberListResponse{Members: f.members}, nil
}

func TestDoctorReportsEtcdProblems(t *testing.T) {
	isolateEnv(t)
	const unlisted = "unknown does not list its members: .*permission denied"
	for name, c := range map[string]struct {
		member *fakeEtcd
		want   []string
	}{
		"no right":  {&fakeEtcd{}, []string{"unknown does not tell this user about its leader"}},
		"no leader": {&fakeEtcd{status: &pb.StatusResponse{}}, []string{"at_risk has no leader"}},
		"learner":   {&fakeEtcd{status: &pb.StatusResponse{Leader: 1, IsLearner: true}}, []string{"at_risk is a learner", unlisted}},
		"quota":     {&fakeEtcd{status: &pb.StatusResponse{Leader: 1, DbSize: 81, DbSizeQuota: 100}}, []string{"at_risk has used 81 % of its quota", unlisted}},
		"two voters": {
			&fakeEtcd{status: &pb.StatusResponse{Leader: 1, DbSize: 80, DbSizeQuota: 100}, members: []*pb.Member{{}, {}, {IsLearner: true}}},
			[]string{"at_risk .*since it has only 2", "unknown starts --min-hold and acquire --for anew"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			server := grpc.NewServer()
			pb.RegisterMaintenanceServer(server, c.member)
			pb.RegisterClusterServer(server, c.member)
			go server.Serve(l)
			defer server.Stop()
			wantFindings(t, examineURL(t, "etcd://"+l.Addr().String()), c.want...)
		})
	}
}

// fakeSQL is a connector and its connection. Each statement succeeds after a delay. A query gets
// the entry of answers whose key occurs in the query, or else an error.
type fakeSQL struct {
	driver.Conn // nil; database/sql calls only the methods defined below
	delay       time.Duration
	answers     map[string]fakeRows
}

func (f *fakeSQL) Connect(context.Context) (driver.Conn, error) { return f, nil }
func (f *fakeSQL) Driver() driver.Driver                        { return nil }
func (f *fakeSQL) Close() error                                 { return nil }

func (f *fakeSQL) ExecContext(ctx context.Context, query string, _ []driver.NamedValue) (driver.Result, error) {
	for part, r := range f.answers {
		if strings.Contains(query, part) && r == nil {
			return nil, errors.New("refused")
		}
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(f.delay):
		return driver.ResultNoRows, nil
	}
}

func (f *fakeSQL) QueryContext(_ context.Context, query string, _ []driver.NamedValue) (driver.Rows, error) {
	for part, r := range f.answers {
		if strings.Contains(query, part) && r != nil {
			return &r, nil
		}
	}
	return nil, errors.New("refused")
}

type fakeRows [][]driver.Value

func (r *fakeRows) Columns() []string { return make([]string, len((*r)[0])) }
func (r *fakeRows) Close() error      { return nil }

func (r *fakeRows) Next(to []driver.Value) error {
	if len(*r) == 0 {
		return io.EOF
	}
	copy(to, (*r)[0])
	*r = (*r)[1:]
	return nil
}

// examineSQL examines a fake database whose answers are healthy, except for those in changes. It
// has to run in a synctest bubble.
func examineSQL(t *testing.T, dialect sqldb.Dialect, delay time.Duration, changes map[string]fakeRows) []doctor.Finding {
	now := fakeRows{{time.Now().Unix()}}
	answers := map[string]fakeRows{
		"pg_is_in_recovery": {{false, false, true, "on", ""}}, "relpersistence": {{false, "public"}},
		"pg_stat_replication": {{0}}, "clock_timestamp": now,
		"SHOW GLOBAL": {{"read_only", "OFF"}}, "SELECT engine": {{"InnoDB"}}, "UTC_TIMESTAMP": now,
	}
	maps.Copy(answers, changes)
	d := &sqlTarget{dialect: dialect, table: "locks", connector: &fakeSQL{delay: delay, answers: answers}}
	d.listen = func(context.Context, string, func(string)) error { return doctor.ErrPooler }
	return d.examine(t.Context(), "a")
}

func TestDoctorReportsDatabaseProblems(t *testing.T) {
	type changes = map[string]fakeRows
	const lagging, unguarded = "at_risk does not wait for its standbys", "unknown is not guarded"
	for name, c := range map[string]struct {
		dialect sqldb.Dialect
		changes changes
		want    []string
	}{
		"PostgreSQL":           {sqldb.PostgreSQL, nil, nil},
		"asynchronous standby": {sqldb.PostgreSQL, changes{"pg_stat_replication": {{1}}}, nil},
		"no timeline":          {sqldb.PostgreSQL, changes{"pg_stat_replication": {{1}}, "pg_walfile_name": nil}, []string{unguarded, lagging}},
		"synchronous standby":  {sqldb.PostgreSQL, changes{"pg_stat_replication": {{1}}, "pg_is_in_recovery": {{false, false, true, "on", "*"}}}, nil},
		"local commit":         {sqldb.PostgreSQL, changes{"pg_stat_replication": {{1}}, "pg_is_in_recovery": {{false, false, true, "local", "*"}}, "pg_walfile_name": nil}, []string{unguarded, lagging}},
		"no settings":          {sqldb.PostgreSQL, changes{"pg_is_in_recovery": nil}, []string{"unknown does not tell its settings"}},
		"no catalog": {sqldb.PostgreSQL, changes{"relpersistence": nil, "pg_stat_replication": nil, "clock_timestamp": nil}, []string{
			"unknown does not say whether the table survives", "unknown does not say whether it has standbys", "unknown does not tell its time",
		}},
		"clock": {sqldb.PostgreSQL, changes{"clock_timestamp": {{0}}}, []string{"at_risk has a clock that is"}},

		"MySQL":             {sqldb.MySQL, nil, nil},
		"binary log":        {sqldb.MySQL, changes{"SHOW GLOBAL": {{"log_bin", "ON"}, {"sync_binlog", "0"}}}, []string{"at_risk .*sync_binlog = 1", "unknown may have replicas"}},
		"semi-synchronous":  {sqldb.MySQL, changes{"SHOW GLOBAL": {{"log_bin", "ON"}, {"sync_binlog", "1"}, {"rpl_semi_sync_source_enabled", "ON"}}}, nil},
		"Galera":            {sqldb.MySQL, changes{"SHOW GLOBAL": {{"wsrep_on", "ON"}}}, []string{"at_risk is one of several nodes that take writes"}},
		"several primaries": {sqldb.MySQL, changes{"SHOW GLOBAL": {{"group_replication_single_primary_mode", "OFF"}}}, []string{"at_risk is one of several nodes"}},
		"no variables":      {sqldb.MySQL, changes{"SHOW GLOBAL": nil}, []string{"unknown does not tell its settings"}},
		"no engine":         {sqldb.MySQL, changes{"SELECT engine": nil}, []string{"unknown does not say whether the table survives"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { wantFindings(t, examineSQL(t, c.dialect, 0, c.changes), c.want...) })
		})
	}
}

func TestDoctorReportsSlowAndSilentServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if f := examineSQL(t, sqldb.MySQL, 60*time.Millisecond, nil)[0]; f.Verdict != doctor.AtRisk || !strings.HasPrefix(f.Text, "takes 60ms to answer") {
			t.Errorf("got %+v, want the time of an answer as a risk", f)
		}
		began := time.Now()
		wantFindings(t, examineSQL(t, sqldb.MySQL, time.Hour, nil), "at_risk can't be used: no answer within 5s")
		if took := time.Since(began); took != 5*time.Second {
			t.Errorf("a silent server took %v, want 5s", took)
		}
	})
}

// silentBackend simulates an unresponsive server: each request times out after 5 s.
type silentBackend struct{ backend.Backend }

func (silentBackend) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	return l, silentBackend{}.Release(ctx, l)
}

func (silentBackend) Release(ctx context.Context, _ backend.Lease) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(5 * time.Second):
		return backend.Unavailable(errors.New("no answer"))
	}
}

func TestDoctorDoesNotWaitToReleaseOnASilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var report doctor.Report
		began := time.Now()
		report.TryLocks(t.Context(), silentBackend{}, "a")
		wantFindings(t, report, "broken no lock can be taken")
		if took := time.Since(began); took > 6*time.Second {
			t.Errorf("it took %v, want one request and a second", took)
		}
	})
}
