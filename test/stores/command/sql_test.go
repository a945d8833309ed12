//go:build unix

package command

import (
	"database/sql"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// testPassword contains characters that have to be escaped in a URL.
const testPassword = testSecret + "/@ +%#"

func mustExec(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, s := range statements {
		if _, err := db.Exec(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// doctorAdvice runs dmutex doctor, and returns the part of its report that the first group of
// pattern matches.
func (h host) doctorAdvice(pattern string) string {
	h.t.Helper()
	p := h.start("doctor")
	p.awaitExitCode()
	found := regexp.MustCompile(pattern).FindStringSubmatch(p.stdout.String())
	if found == nil {
		h.t.Fatalf("got\n%s%swant the advice %s", &p.stdout, &p.stderr, pattern)
	}
	return found[1]
}

// The test runs the statements that dmutex doctor prints. Each has to resolve the problem for which
// it was printed.
func TestAdviceOfDoctorOnSQLWorks(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	follow := func(h host, db *sql.DB, pattern, rest string) {
		h.t.Helper()
		mustExec(h.t, db, h.doctorAdvice(pattern)+rest)
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		t.Parallel()
		pg := sqltest.PostgreSQL(t, "fsync=on")
		db, h := pg.Open(t), newHost(t, "postgres://app@"+pg.Addr+"/postgres")
		mustExec(t, db, "CREATE USER app", "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
		follow(h, db, "run (CREATE TABLE .*)", "")
		mustExec(t, db, "ALTER TABLE distmutex_locks SET UNLOGGED", "CREATE SCHEMA other", "CREATE TABLE other.distmutex_locks (LIKE distmutex_locks)")
		follow(h, db, "(GRANT .*)", " TO app")
		follow(h, db, "(ALTER TABLE .*)", "")
		h = h.withURL("postgres://app@" + pg.Addr + "/postgres" + h.doctorAdvice("give all hosts (.*)"))
		h.wantDoctorReport(0, "healthy +keeps its locks over a crash", "healthy +a lock was taken")
		if report := h.mustRunWithRetry("doctor"); strings.Contains(report, "give all hosts") {
			t.Errorf("got\n%swant no more advice on the table", report)
		}
	})
	t.Run("MySQL", func(t *testing.T) {
		t.Parallel()
		s := sqltest.MySQL(t, "--log-bin=binlog", "--server-id=1", "--sync-binlog=0")
		db, h := s.Open(t), newHost(t, "mysql://root@"+s.Addr+"/app")
		mustExec(t, db, "CREATE TABLE distmutex_locks (name varbinary(200) PRIMARY KEY, version blob, record blob) ENGINE=MyISAM")
		follow(h, db, "(ALTER TABLE .*)", "")
		follow(h, db, "(SET GLOBAL innodb_flush.*)", "")
		follow(h, db, "(SET GLOBAL sync_binlog.*)", "")
		h.wantDoctorReport(0, "healthy +keeps its locks over a crash", "healthy +a lock was taken")
	})
}

func TestDmutexAuthenticatesToPostgreSQL(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	certs := newCertificates(t)
	rules := filepath.Join(filepath.Dir(certs.ca), "pg_hba.conf")
	must(t, os.WriteFile(rules, []byte("host all postgres all trust\nhost all app all scram-sha-256\nhostssl all certified all trust clientcert=verify-ca\n"), 0o644))
	must(t, os.Chmod(rules, 0o644))
	pg := sqltest.PostgreSQL(t, "hba_file="+rules, "ssl=on", "ssl_ca_file="+certs.ca, "ssl_cert_file="+certs.cert, "ssl_key_file="+certs.key)
	mustExec(t, pg.Open(t), "CREATE USER app SUPERUSER PASSWORD '"+testPassword+"'", "CREATE USER certified SUPERUSER")
	ip, port, _ := net.SplitHostPort(pg.Addr)

	h := newHost(t, "postgres://app@"+pg.Addr+"/postgres")
	h.withEnv("PGPASSWORD=" + testPassword).wantLockSucceeds()
	h.withEnv("PGPASSWORD=wrong", "DMUTEX_PASSWORD="+testPassword).wantLockSucceeds()
	h.withEnv("DMUTEX_PASSWORD=wrong").withURL("postgresql://" + url.UserPassword("app", testPassword).String() + "@" + pg.Addr + "/postgres").wantLockSucceeds()
	h.withURL("postgres://").withEnv("PGHOST="+ip, "PGPORT="+port, "PGUSER=app", "PGDATABASE=postgres", "PGPASSWORD="+testPassword).wantLockSucceeds()
	h.withEnv("PGPASSWORD="+testSecret).wantLockFails(69, `password authentication failed for user "app"`)
	h.withEnv("PGPASSWORD="+testSecret).wantDoctorReport(69, "BROKEN +can't be used: .*28P01.*PGPASSWORD")
	h.withEnv("PGPASSWORD='"+testSecret+"'").wantLockFails(69, "the password in PGPASSWORD begins or ends with a quote")
	h.withEnv("DMUTEX_PASSWORD="+testSecret+" ").wantDoctorReport(69, "BROKEN .*DMUTEX_PASSWORD begins or ends with white space")
	h.writeFile(".pgpass", "*:*:*:app:"+testPassword+"\n")
	h.wantLockSucceeds()
	h.withURL("postgres://app@" + pg.Addr + "/postgres?connect_timeout=60&sslmode=require").wantLockSucceeds()
	for _, misspelt := range []string{"ssl-mode=require", "SSLMode=require", "tabel=locks", "sslmode=require&amp;table=locks"} {
		h.withURL("postgres://app@"+pg.Addr+"/postgres?"+misspelt).wantLockFails(69, "unrecognized configuration parameter")
	}

	h = h.withURL("postgres://certified@" + pg.Addr + "/postgres")
	h.wantLockSucceeds(certs.flags()...)
	h.withEnv("PGSSLMODE=verify-full", "PGSSLROOTCERT="+certs.ca, "PGSSLCERT="+certs.cert, "PGSSLKEY="+certs.key).wantLockSucceeds()
	h.wantLockFails(69, "requires a valid client certificate", "--cacert", certs.ca)
	h.wantLockFails(69, "name the authority with --cacert", "--cert", certs.cert, "--key", certs.key)

	h = h.withURL("postgres://postgres@" + pg.Addr + "/postgres")
	checkServerRestart(h, pg.Kill, func() { pg.Restart(t) })
}

func TestDoctorDiagnosesPostgreSQL(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	pg := sqltest.PostgreSQL(t, "fsync=on")
	db := pg.Open(t)
	mustExec(t, db, "CREATE USER app", "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	h := newHost(t, "postgres://app@"+pg.Addr+"/postgres")
	h.wantLockFails(69, "dmutex doctor prints the statement")
	h.wantDoctorReport(69, `BROKEN +has no table distmutex_locks, and can't create it .*: run CREATE TABLE`)
	h.withURL("postgres://postgres@"+pg.Addr+"/postgres").wantDoctorReport(0, "healthy +keeps its locks over a crash", "healthy +wakes waiters by LISTEN")
	mustExec(t, db, "GRANT SELECT ON distmutex_locks TO app")
	h.wantDoctorReport(69, "BROKEN .*GRANT INSERT, UPDATE, DELETE ON distmutex_locks")
	mustExec(t, db, "GRANT INSERT, UPDATE ON distmutex_locks TO app", "ALTER USER app SET synchronous_commit = off",
		"CREATE SCHEMA other", "CREATE TABLE other.distmutex_locks (LIKE distmutex_locks INCLUDING ALL)")
	h.wantDoctorReport(0, "AT RISK .*GRANT DELETE", "healthy +keeps its locks over a crash", `AT RISK .*also in other: give all hosts \?table=public.distmutex_locks`)
	mustExec(t, db, "REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn() FROM PUBLIC", "GRANT DELETE ON distmutex_locks TO app")
	h.wantDoctorReport(0, "unknown +is not guarded.*pg_current_wal_lsn", "healthy +a lock was taken")
	var timeline string // doctor's test of the rights must spare this row
	must(t, db.QueryRow("SELECT version FROM distmutex_locks WHERE name = '' AND version <> ''").Scan(&timeline))
	mustExec(t, db, "ALTER TABLE other.distmutex_locks SET UNLOGGED")
	h.withURL("postgres://postgres@"+pg.Addr+"/postgres?table=other.distmutex_locks").wantDoctorReport(0, "AT RISK .*ALTER TABLE other.distmutex_locks SET LOGGED")
	h.withURL("postgres://postgres@"+pg.Addr+"/postgres?default_transaction_read_only=on").wantDoctorReport(69, "BROKEN +is read-only")

	// Restart the server as a standby. If the URL lists several hosts, dmutex must use the host
	// that accepts writes.
	primary := sqltest.PostgreSQL(t)
	mustExec(t, db, "COPY (SELECT 1) TO PROGRAM 'cat >standby.signal'", "CHECKPOINT")
	pg.Kill()
	pg.Restart(t)
	h.wantDoctorReport(69, "BROKEN +is a standby")
	h.withURL("postgres://postgres@"+pg.Addr+","+primary.Addr+"/postgres").wantDoctorReport(0, "AT RISK .*set fsync = on", "healthy +a lock was taken")
}

func TestDmutexLocksThroughPgBouncer(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	h := newHost(t, "postgres://postgres@"+sqltest.PgBouncer(t, pg).Addr+"/postgres")
	testExclusionAndTokens(t, h)
	h.wantDoctorReport(0, "healthy +is behind a pooler, so waiters poll", "healthy +a lock was taken")
}

// Each of two users owns a schema of its name, to which the default search_path leads.
func TestDmutexNamesTheTableOfAnotherUser(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	mustExec(t, pg.Open(t), "CREATE USER ann", "CREATE SCHEMA AUTHORIZATION ann", "CREATE USER bob", "CREATE SCHEMA AUTHORIZATION bob")
	bob := newHost(t, "postgres://bob@"+pg.Addr+"/postgres")
	bob.withURL("postgres://ann@" + pg.Addr + "/postgres").wantLockSucceeds()
	bob.wantLockFails(69, "in the URL, write ?table=schema.name")
	bob.wantDoctorReport(69, `BROKEN .*in the schema ann, and a second table.*\?table=schema.name`)

	bob.withURL("postgres://bob@" + pg.Addr + "/postgres?table=bob.distmutex_locks").wantLockSucceeds()
	bob.wantDoctorReport(0, "AT RISK .*in the schema bob, which this user finds, and also in ann")
}

// Restoring a pg_dump empties search_path, and that setting stays on the pooler's server
// connection. dmutex must then ask for an explicit schema before it creates its table.
func TestDmutexNeedsASchemaToCreateItsTableWithAnEmptySearchPath(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	pooler := sqltest.PgBouncer(t, sqltest.PostgreSQL(t), "default_pool_size = 1")
	h := newHost(t, "postgres://postgres@"+pooler.Addr+"/postgres")
	mustExec(t, pooler.Open(t), "SELECT pg_catalog.set_config('search_path', '', false)")

	h.wantLockFails(69, "in the URL, write ?table=schema.name")
	h.wantDoctorReport(69, `BROKEN .*search_path.*\?table=schema.name.*CREATE TABLE`)

	h.withURL("postgres://postgres@" + pooler.Addr + "/postgres?table=public.distmutex_locks").wantLockSucceeds()
	h.wantLockSucceeds()
	h.wantDoctorReport(0, "AT RISK .*set fsync = on", "healthy +a lock was taken")
}

func TestDmutexAuthenticatesToMySQL(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	certs := newCertificates(t)
	s := sqltest.MySQL(t, "--ssl-ca="+certs.ca, "--ssl-cert="+certs.cert, "--ssl-key="+certs.key)
	db := s.Open(t)
	mustExec(t, db, "DELETE FROM mysql.user WHERE user = ''", "FLUSH PRIVILEGES",
		"CREATE USER app IDENTIFIED BY '"+testPassword+"' REQUIRE SSL", "CREATE USER certified REQUIRE X509", "GRANT ALL ON app.* TO app, certified")
	ip, port, _ := net.SplitHostPort(s.Addr)

	h := newHost(t, "mysql://app@"+s.Addr+"/app")
	h.withEnv("MYSQL_PWD=" + testPassword).wantLockSucceeds()
	h.withEnv("MYSQL_PWD=wrong").wantLockSucceeds("--password-file", h.writeFile("password", testPassword+"\n"))
	h.withURL("mariadb://" + url.UserPassword("app", testPassword).String() + "@" + s.Addr + "/app").wantLockSucceeds()
	h.withURL("mysql://app@/app").withEnv("MYSQL_HOST="+ip, "MYSQL_TCP_PORT="+port, "MYSQL_PWD="+testPassword).wantLockSucceeds()
	h.withEnv("MYSQL_PWD="+testSecret).wantLockFails(69, "Access denied")
	h.withEnv("MYSQL_PWD="+testSecret+" ").wantLockFails(69, "the password in MYSQL_PWD begins or ends with white space")
	h.withEnv("MYSQL_PWD="+testSecret).wantDoctorReport(69, "BROKEN +can't be used: .*1045.*MYSQL_PWD")
	h.withURL("mysql://app@"+s.Addr+"/app?ssl-mode=DISABLED").withEnv("MYSQL_PWD="+testPassword).wantLockFails(69, "Access denied")

	h = h.withURL("mysql://certified@" + s.Addr + "/app")
	h.wantLockSucceeds(certs.flags()...)
	h.wantLockFails(69, "Access denied", "--cacert", certs.ca)
	h.wantLockFails(69, "name the authority with --cacert", "--cert", certs.cert, "--key", certs.key)
	h = h.withURL("mysql://certified@" + s.Addr + "/app?ssl-mode=required")
	h.wantLockSucceeds("--cert", certs.cert, "--key", certs.key)
	h.wantLockSucceeds(certs.flags()...)
	h.wantLockFails(69, "unknown authority", "--cacert", newCertificates(t).ca, "--cert", certs.cert, "--key", certs.key)

	var dir string
	must(t, db.QueryRow("SELECT @@datadir").Scan(&dir))
	h.withURL("mysql://root@/app?socket=" + filepath.Join(dir, "socket")).wantLockSucceeds()
	h.withURL("mysql://root@/app?allowCleartextPasswords=true&rejectReadOnly=true").withEnv("MYSQL_UNIX_PORT=" + filepath.Join(dir, "socket")).wantLockSucceeds()
	checkServerRestart(h.withURL("mysql://root@"+s.Addr+"/app"), s.Kill, func() { s.Restart(t) })
}

func TestDoctorDiagnosesMySQL(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := sqltest.MySQL(t)
	db := s.Open(t)
	h := newHost(t, "mysql://root@"+s.Addr+"/app")
	h.wantDoctorReport(0, "AT RISK .*innodb_flush_log_at_trx_commit = 1")
	mustExec(t, db, "SET GLOBAL innodb_flush_log_at_trx_commit = 1", "DELETE FROM mysql.user WHERE user = ''", "FLUSH PRIVILEGES",
		"CREATE USER app", "GRANT SELECT, INSERT ON distmutex_locks TO app")
	// With this setting, MySQL refuses an UPDATE or DELETE that uses no key.
	mustExec(t, db, "SET GLOBAL sql_safe_updates = 1")
	app := h.withURL("mysql://app@" + s.Addr + "/app")
	app.wantDoctorReport(69, "BROKEN .*GRANT UPDATE, DELETE ON distmutex_locks")
	mustExec(t, db, "GRANT UPDATE, DELETE ON distmutex_locks TO app")
	app.wantDoctorReport(0, "healthy +keeps its locks over a crash", "healthy +a lock was taken")
	mustExec(t, db, "CREATE TABLE mine (name varbinary(200) PRIMARY KEY, version blob, record blob) ENGINE=MyISAM")
	h.withURL("mysql://root@"+s.Addr+"/app?table=mine").wantDoctorReport(0, "AT RISK .*ALTER TABLE mine ENGINE=InnoDB")
	mustExec(t, db, "SET GLOBAL read_only = 1")
	app.wantDoctorReport(69, "BROKEN +is read-only")
}

func TestDmutexResolvesAndChecksSQLiteFiles(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	h := newHost(t, "sqlite:my%20locks%3F.db")
	h.mustRun("acquire", "--for", "1h", "a")
	config := h.writeFile("etc/dmutex.conf", "backend = sqlite:../my%20locks%3f.db\n")
	h.start("run", "-n", "--config", config, "a", "--", "true").wantExit(75, "")
	h.start("run", "-n", "--backend", "sqlite://"+h.dir+"/my locks%3F.db", "a", "--", "true").wantExit(75, "")
	h.withURL("sqlite:my%20locks%3F.db?table=others").wantLockSucceeds("-n")
	_, err := os.Stat(filepath.Join(h.dir, "my locks?.db"))
	must(t, err)
	h.wantDoctorReport(0, `locks\?.db +healthy +has locks for the processes of this machine only`)

	// A file that another process is writing to is healthy.
	writer, err := sqltest.Open(t, "sqlite", "file:"+h.dir+"/my%20locks%3F.db").Begin()
	must(t, err)
	_, err = writer.Exec("DELETE FROM others")
	must(t, err)
	time.AfterFunc(2*time.Second, func() { _ = writer.Rollback() })
	h.wantDoctorReport(0, `locks\?.db +healthy +has locks`)

	h.withURL("sqlite:missing/locks.db").wantLockFails(69, "the folder of the database")
	h.withURL("sqlite:"+config).wantDoctorReport(69, "BROKEN .*file is not a database")
}
