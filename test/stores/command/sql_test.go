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

// password needs escapes in a URL.
const password = secret + "/@ +%#"

func execute(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, s := range statements {
		if _, err := db.Exec(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// advice returns the recipe in the report of dmutex doctor: what the group of pattern matches.
func (h host) advice(pattern string) string {
	h.t.Helper()
	p := h.start("doctor")
	p.code()
	found := regexp.MustCompile(pattern).FindStringSubmatch(p.stdout.String())
	if found == nil {
		h.t.Fatalf("got\n%s%swant the advice %s", &p.stdout, &p.stderr, pattern)
	}
	return found[1]
}

// The statements are those that dmutex doctor prints, and each removes its finding.
func TestAdviceOfDoctorOnSQLWorks(t *testing.T) {
	long(t)
	t.Parallel()
	follow := func(h host, db *sql.DB, pattern, rest string) {
		h.t.Helper()
		execute(h.t, db, h.advice(pattern)+rest)
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		t.Parallel()
		pg := sqltest.PostgreSQL(t, "fsync=on")
		db, h := pg.Open(t), newHost(t, "postgres://app@"+pg.Addr+"/postgres")
		execute(t, db, "CREATE USER app", "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
		follow(h, db, "run (CREATE TABLE .*)", "")
		execute(t, db, "ALTER TABLE distmutex_locks SET UNLOGGED", "CREATE SCHEMA other", "CREATE TABLE other.distmutex_locks (LIKE distmutex_locks)")
		follow(h, db, "(GRANT .*)", " TO app")
		follow(h, db, "(ALTER TABLE .*)", "")
		h = h.at("postgres://app@" + pg.Addr + "/postgres" + h.advice("give all hosts (.*)"))
		h.doctor(0, "healthy +keeps its locks over a crash", "healthy +a lock was taken")
		if report := h.ask("doctor"); strings.Contains(report, "give all hosts") {
			t.Errorf("got\n%swant no more advice on the table", report)
		}
	})
	t.Run("MySQL", func(t *testing.T) {
		t.Parallel()
		s := sqltest.MySQL(t, "--log-bin=binlog", "--server-id=1", "--sync-binlog=0")
		db, h := s.Open(t), newHost(t, "mysql://root@"+s.Addr+"/app")
		execute(t, db, "CREATE TABLE distmutex_locks (name varbinary(200) PRIMARY KEY, version blob, record blob) ENGINE=MyISAM")
		follow(h, db, "(ALTER TABLE .*)", "")
		follow(h, db, "(SET GLOBAL innodb_flush.*)", "")
		follow(h, db, "(SET GLOBAL sync_binlog.*)", "")
		h.doctor(0, "healthy +keeps its locks over a crash", "healthy +a lock was taken")
	})
}

func TestPostgreSQLCredentials(t *testing.T) {
	long(t)
	t.Parallel()
	certs := newCertificates(t)
	rules := filepath.Join(filepath.Dir(certs.ca), "pg_hba.conf")
	must(t, os.WriteFile(rules, []byte("host all postgres all trust\nhost all app all scram-sha-256\nhostssl all certified all trust clientcert=verify-ca\n"), 0o644))
	must(t, os.Chmod(rules, 0o644))
	pg := sqltest.PostgreSQL(t, "hba_file="+rules, "ssl=on", "ssl_ca_file="+certs.ca, "ssl_cert_file="+certs.cert, "ssl_key_file="+certs.key)
	execute(t, pg.Open(t), "CREATE USER app SUPERUSER PASSWORD '"+password+"'", "CREATE USER certified SUPERUSER")
	ip, port, _ := net.SplitHostPort(pg.Addr)

	h := newHost(t, "postgres://app@"+pg.Addr+"/postgres")
	h.with("PGPASSWORD=" + password).locks()
	h.with("PGPASSWORD=wrong", "DMUTEX_PASSWORD="+password).locks()
	h.with("DMUTEX_PASSWORD=wrong").at("postgresql://" + url.UserPassword("app", password).String() + "@" + pg.Addr + "/postgres").locks()
	h.at("postgres://").with("PGHOST="+ip, "PGPORT="+port, "PGUSER=app", "PGDATABASE=postgres", "PGPASSWORD="+password).locks()
	h.with("PGPASSWORD="+secret).refuses(69, `password authentication failed for user "app"`)
	h.with("PGPASSWORD="+secret).doctor(69, "BROKEN +can't be used: .*28P01.*PGPASSWORD")
	h.write(".pgpass", "*:*:*:app:"+password+"\n")
	h.locks()
	h.at("postgres://app@" + pg.Addr + "/postgres?connect_timeout=60&sslmode=require").locks()
	for _, misspelt := range []string{"ssl-mode=require", "SSLMode=require", "tabel=locks", "sslmode=require&amp;table=locks"} {
		h.at("postgres://app@"+pg.Addr+"/postgres?"+misspelt).refuses(69, "unrecognized configuration parameter")
	}

	h = h.at("postgres://certified@" + pg.Addr + "/postgres")
	h.locks(certs.flags()...)
	h.with("PGSSLMODE=verify-full", "PGSSLROOTCERT="+certs.ca, "PGSSLCERT="+certs.cert, "PGSSLKEY="+certs.key).locks()
	h.refuses(69, "requires a valid client certificate", "--cacert", certs.ca)
	h.refuses(69, "name the authority with --cacert", "--cert", certs.cert, "--key", certs.key)

	h = h.at("postgres://postgres@" + pg.Addr + "/postgres")
	outlastsRestart(h, pg.Kill, func() { pg.Restart(t) })
}

func TestPostgreSQLDoctor(t *testing.T) {
	long(t)
	t.Parallel()
	pg := sqltest.PostgreSQL(t, "fsync=on")
	db := pg.Open(t)
	execute(t, db, "CREATE USER app", "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	h := newHost(t, "postgres://app@"+pg.Addr+"/postgres")
	h.refuses(69, "dmutex doctor prints the statement")
	h.doctor(69, `BROKEN +has no table distmutex_locks, and can't create it .*: run CREATE TABLE`)
	h.at("postgres://postgres@"+pg.Addr+"/postgres").doctor(0, "healthy +keeps its locks over a crash", "healthy +wakes waiters by LISTEN")
	execute(t, db, "GRANT SELECT ON distmutex_locks TO app")
	h.doctor(69, "BROKEN .*GRANT INSERT, UPDATE, DELETE ON distmutex_locks")
	execute(t, db, "GRANT INSERT, UPDATE ON distmutex_locks TO app", "ALTER USER app SET synchronous_commit = off",
		"CREATE SCHEMA other", "CREATE TABLE other.distmutex_locks (LIKE distmutex_locks INCLUDING ALL)")
	h.doctor(0, "AT RISK .*GRANT DELETE", "healthy +keeps its locks over a crash", `AT RISK .*also in other: give all hosts \?table=public.distmutex_locks`)
	execute(t, db, "ALTER TABLE other.distmutex_locks SET UNLOGGED")
	h.at("postgres://postgres@"+pg.Addr+"/postgres?table=other.distmutex_locks").doctor(0, "AT RISK .*ALTER TABLE other.distmutex_locks SET LOGGED")
	h.at("postgres://postgres@"+pg.Addr+"/postgres?default_transaction_read_only=on").doctor(69, "BROKEN +is read-only")

	// The same server comes back as a standby. Of several hosts, dmutex uses the one that takes writes.
	primary := sqltest.PostgreSQL(t)
	execute(t, db, "COPY (SELECT 1) TO PROGRAM 'cat >standby.signal'", "CHECKPOINT")
	pg.Kill()
	pg.Restart(t)
	h.doctor(69, "BROKEN +is a standby")
	h.at("postgres://postgres@"+pg.Addr+","+primary.Addr+"/postgres").doctor(0, "AT RISK .*set fsync = on", "healthy +a lock was taken")
}

func TestPgBouncer(t *testing.T) {
	long(t)
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	h := newHost(t, "postgres://postgres@"+sqltest.PgBouncer(t, pg).Addr+"/postgres")
	testExclusionAndTokens(t, h)
	h.doctor(0, "healthy +is behind a pooler, so waiters poll", "healthy +a lock was taken")
}

// A file of pg_dump empties search_path, and that stays on the pooler's connection.
func TestEmptiedSearchPath(t *testing.T) {
	long(t)
	t.Parallel()
	pooler := sqltest.PgBouncer(t, sqltest.PostgreSQL(t), "default_pool_size = 1")
	h := newHost(t, "postgres://postgres@"+pooler.Addr+"/postgres")
	execute(t, pooler.Open(t), "SELECT pg_catalog.set_config('search_path', '', false)")

	h.refuses(69, "in the URL, write ?table=schema.name")
	h.doctor(69, `BROKEN .*search_path.*\?table=schema.name.*CREATE TABLE`)

	h.at("postgres://postgres@" + pooler.Addr + "/postgres?table=public.distmutex_locks").locks()
	h.locks()
	h.doctor(0, "AT RISK .*set fsync = on", "healthy +a lock was taken")
}

func TestMySQLCredentials(t *testing.T) {
	long(t)
	t.Parallel()
	certs := newCertificates(t)
	s := sqltest.MySQL(t, "--ssl-ca="+certs.ca, "--ssl-cert="+certs.cert, "--ssl-key="+certs.key)
	db := s.Open(t)
	execute(t, db, "DELETE FROM mysql.user WHERE user = ''", "FLUSH PRIVILEGES",
		"CREATE USER app IDENTIFIED BY '"+password+"' REQUIRE SSL", "CREATE USER certified REQUIRE X509", "GRANT ALL ON app.* TO app, certified")
	ip, port, _ := net.SplitHostPort(s.Addr)

	h := newHost(t, "mysql://app@"+s.Addr+"/app")
	h.with("MYSQL_PWD=" + password).locks()
	h.with("MYSQL_PWD=wrong").locks("--password-file", h.write("password", password+"\n"))
	h.at("mariadb://" + url.UserPassword("app", password).String() + "@" + s.Addr + "/app").locks()
	h.at("mysql://app@/app").with("MYSQL_HOST="+ip, "MYSQL_TCP_PORT="+port, "MYSQL_PWD="+password).locks()
	h.with("MYSQL_PWD="+secret).refuses(69, "Access denied")
	h.with("MYSQL_PWD="+secret).doctor(69, "BROKEN +can't be used: .*1045.*MYSQL_PWD")
	h.at("mysql://app@"+s.Addr+"/app?ssl-mode=DISABLED").with("MYSQL_PWD="+password).refuses(69, "Access denied")

	h = h.at("mysql://certified@" + s.Addr + "/app")
	h.locks(certs.flags()...)
	h.refuses(69, "Access denied", "--cacert", certs.ca)
	h.refuses(69, "name the authority with --cacert", "--cert", certs.cert, "--key", certs.key)
	h = h.at("mysql://certified@" + s.Addr + "/app?ssl-mode=required")
	h.locks("--cert", certs.cert, "--key", certs.key)
	h.locks(certs.flags()...)
	h.refuses(69, "unknown authority", "--cacert", newCertificates(t).ca, "--cert", certs.cert, "--key", certs.key)

	var dir string
	must(t, db.QueryRow("SELECT @@datadir").Scan(&dir))
	h.at("mysql://root@/app?socket=" + filepath.Join(dir, "socket")).locks()
	h.at("mysql://root@/app?allowCleartextPasswords=true&rejectReadOnly=true").with("MYSQL_UNIX_PORT=" + filepath.Join(dir, "socket")).locks()
	outlastsRestart(h.at("mysql://root@"+s.Addr+"/app"), s.Kill, func() { s.Restart(t) })
}

func TestMySQLDoctor(t *testing.T) {
	long(t)
	t.Parallel()
	s := sqltest.MySQL(t)
	db := s.Open(t)
	h := newHost(t, "mysql://root@"+s.Addr+"/app")
	h.doctor(0, "AT RISK .*innodb_flush_log_at_trx_commit = 1")
	execute(t, db, "SET GLOBAL innodb_flush_log_at_trx_commit = 1", "DELETE FROM mysql.user WHERE user = ''", "FLUSH PRIVILEGES",
		"CREATE USER app", "GRANT SELECT, INSERT ON distmutex_locks TO app")
	execute(t, db, "SET GLOBAL sql_safe_updates = 1") // it refuses an UPDATE or DELETE that uses no key
	app := h.at("mysql://app@" + s.Addr + "/app")
	app.doctor(69, "BROKEN .*GRANT UPDATE, DELETE ON distmutex_locks")
	execute(t, db, "GRANT UPDATE, DELETE ON distmutex_locks TO app")
	app.doctor(0, "healthy +keeps its locks over a crash", "healthy +a lock was taken")
	execute(t, db, "CREATE TABLE mine (name varbinary(200) PRIMARY KEY, version blob, record blob) ENGINE=MyISAM")
	h.at("mysql://root@"+s.Addr+"/app?table=mine").doctor(0, "AT RISK .*ALTER TABLE mine ENGINE=InnoDB")
	execute(t, db, "SET GLOBAL read_only = 1")
	app.doctor(69, "BROKEN +is read-only")
}

func TestSQLiteFiles(t *testing.T) {
	long(t)
	t.Parallel()
	h := newHost(t, "sqlite:my%20locks%3F.db")
	h.ok("acquire", "--for", "1h", "a")
	config := h.write("etc/dmutex.conf", "backend = sqlite:../my%20locks%3f.db\n")
	h.start("run", "-n", "--config", config, "a", "--", "true").want(75, "")
	h.start("run", "-n", "--backend", "sqlite://"+h.dir+"/my locks%3F.db", "a", "--", "true").want(75, "")
	h.at("sqlite:my%20locks%3F.db?table=others").locks("-n")
	_, err := os.Stat(filepath.Join(h.dir, "my locks?.db"))
	must(t, err)
	h.doctor(0, `locks\?.db +healthy +has locks for the processes of this machine only`)

	// A file that another process is writing to is healthy.
	writer, err := sqltest.Open(t, "sqlite", "file:"+h.dir+"/my%20locks%3F.db").Begin()
	must(t, err)
	_, err = writer.Exec("DELETE FROM others")
	must(t, err)
	time.AfterFunc(2*time.Second, func() { _ = writer.Rollback() })
	h.doctor(0, `locks\?.db +healthy +has locks`)

	h.at("sqlite:missing/locks.db").refuses(69, "the folder of the database")
	h.at("sqlite:"+config).doctor(69, "BROKEN .*file is not a database")
}
