package sqltest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

const postgresDSN = "postgres://postgres@%s/postgres?sslmode=disable"

var versionNumber = regexp.MustCompile(`\s(\d+\.[\d.]+)`)

func formatVersion(name, output string) string {
	if m := versionNumber.FindStringSubmatch(output); m != nil {
		return name + " " + m[1]
	}
	return name
}

// PostgreSQL starts a server that trusts every user. Settings have the form "name=value". By
// default the server does not sync its writes to disk, which matters only if the whole machine
// crashes.
func PostgreSQL(t testing.TB, settings ...string) *Server {
	t.Helper()
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	unpacked, _ := filepath.Glob(filepath.Join(unpackedDir("postgres"), "usr/lib/postgresql/*/bin/initdb"))
	initdb := findProgram(t, "DISTMUTEX_POSTGRES_BIN", "initdb", append(append(installed, unpacked...), "initdb")...)
	s := newServer(t, "pgx", postgresDSN)
	initdb = s.runnablePath(t, initdb, unpackedDir("postgres"))
	postgres := filepath.Join(filepath.Dir(initdb), "postgres")
	s.Version = formatVersion("PostgreSQL", s.commandOutput(t, exec.Command(postgres, "--version")))
	s.commandOutput(t, unprivilegedCommand(initdb, "-D", "data", "-U", "postgres", "-A", "trust", "-N", "--no-locale", "-E", "UTF8"))
	s.stopSignal = syscall.SIGQUIT // lets PostgreSQL remove its shared memory
	s.command = func(port string) *exec.Cmd {
		args := []string{"-D", "data", "-h", "127.0.0.1", "-p", port, "-k", ""}
		for _, setting := range append([]string{"fsync=off", "max_connections=300"}, settings...) {
			args = append(args, "-c", setting)
		}
		return unprivilegedCommand(postgres, args...)
	}
	s.launch(t)
	return s
}

// PgBouncer starts a pooler in transaction mode in front of pg, with four connections to pg.
// Settings are lines of the pooler's configuration file. The DSN tells pgx not to prepare
// statements.
func PgBouncer(t testing.TB, pg *Server, settings ...string) *Server {
	t.Helper()
	program := findProgram(t, "DISTMUTEX_PGBOUNCER", "", filepath.Join(unpackedDir("pgbouncer"), "server"), "pgbouncer")
	s := newServer(t, "pgx", postgresDSN+"&default_query_exec_mode=exec")
	program = s.runnablePath(t, program, unpackedDir("pgbouncer"))
	s.Version = formatVersion("PgBouncer", s.commandOutput(t, exec.Command(program, "--version"))) + " in transaction mode, before " + pg.Version
	host, pgPort, _ := net.SplitHostPort(pg.Addr)
	s.command = func(port string) *exec.Cmd {
		lines := append([]string{
			"[databases]", fmt.Sprintf("postgres = host=%s port=%s user=postgres", host, pgPort),
			"[pgbouncer]", "listen_addr = 127.0.0.1", "listen_port = " + port, "unix_socket_dir =", "auth_type = any",
			"pool_mode = transaction", "default_pool_size = 4", "max_client_conn = 500", "server_login_retry = 1",
			"log_connections = 0", "log_disconnections = 0",
		}, settings...)
		// Ignore a write error: the server would then fail to start, and its log would say why.
		_ = os.WriteFile(filepath.Join(s.dir, "pgbouncer.ini"), []byte(strings.Join(lines, "\n")+"\n"), 0o644)
		return unprivilegedCommand(program, "pgbouncer.ini")
	}
	s.launch(t)
	return s
}

// MySQL starts MariaDB, or whichever mysqld DISTMUTEX_MYSQLD names. Options have the form
// "--name=value". By default the server does not sync its writes to disk.
func MySQL(t testing.TB, options ...string) *Server {
	t.Helper()
	program := findProgram(t, "DISTMUTEX_MYSQLD", "", filepath.Join(unpackedDir("mariadb"), "server"), "mariadbd", "mysqld")
	s := newServer(t, "mysql", "root@tcp(%s)/mysql?interpolateParams=true")
	base := filepath.Join(unpackedDir("mariadb"), "usr")
	if !strings.HasPrefix(program, unpackedDir("mariadb")) {
		target, err := filepath.EvalSymlinks(program)
		if err != nil {
			t.Fatal(err)
		}
		base = filepath.Dir(filepath.Dir(target))
	}
	data := filepath.Join(s.dir, "data")
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	common := []string{"--no-defaults", "--basedir=" + base, "--datadir=" + data, "--tmpdir=" + s.dir, "--skip-log-bin",
		"--innodb-buffer-pool-size=32M", "--innodb-flush-log-at-trx-commit=2", "--innodb-use-native-aio=0"}
	if os.Getuid() == 0 {
		common = append(common, "--user=root")
	}
	command := func(args ...string) *exec.Cmd {
		return exec.Command(program, append(common[:len(common):len(common)], args...)...)
	}
	if out := s.commandOutput(t, exec.Command(program, "--no-defaults", "--version")); strings.Contains(out, "MariaDB") {
		s.Version, common = formatVersion("MariaDB", out), append(common, "--innodb-log-file-size=8M")
		bootstrap := command("--bootstrap")
		bootstrap.Stdin = strings.NewReader(systemTablesSQL(t, base))
		s.commandOutput(t, bootstrap)
	} else {
		s.Version, common = formatVersion("MySQL", out), append(common, "--loose-mysqlx=OFF")
		s.commandOutput(t, command("--initialize-insecure"))
	}
	s.command = func(port string) *exec.Cmd {
		return command(append([]string{"--bind-address=127.0.0.1", "--port=" + port, "--socket=socket", "--max-connections=300"}, options...)...)
	}
	s.launch(t)
	if _, err := s.Open(t).Exec("CREATE DATABASE app"); err != nil {
		t.Fatal(err)
	}
	s.dsnFormat = strings.Replace(s.dsnFormat, "/mysql?", "/app?", 1)
	return s
}

// systemTablesSQL returns the SQL that creates MariaDB's users and privileges. It replaces
// MariaDB's installer, which needs programs from additional packages.
func systemTablesSQL(t testing.TB, base string) string {
	t.Helper()
	script := "CREATE DATABASE mysql;\nUSE mysql;\nSET @auth_root_socket=NULL;\n"
	for _, name := range []string{"*_system_tables.sql", "*_system_tables_data.sql"} {
		files, _ := filepath.Glob(filepath.Join(base, "share", "m*", name))
		if len(files) == 0 {
			t.Fatalf("MariaDB has no %s below %s", name, base)
		}
		text, err := os.ReadFile(files[0])
		if err != nil {
			t.Fatal(err)
		}
		script += string(text)
	}
	return script
}
