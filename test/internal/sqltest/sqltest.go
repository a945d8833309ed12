// Package sqltest starts real SQL servers for a test: PostgreSQL, PgBouncer, and MariaDB or MySQL.
// Each listens on loopback, has a folder of its own, and ends with the test. The package registers
// the drivers "pgx", "postgres" (lib/pq) and "mysql".
//
// If a server's program is missing, the test is skipped, or fails if DISTMUTEX_REQUIRE_SERVERS is
// 1.
package sqltest

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"github.com/distmutex/distmutex/internal/testing/clockshim"
	"github.com/distmutex/distmutex/test/internal/ports"
)

func init() { _ = mysql.SetLogger(&mysql.NopLogger{}) } // the driver logs every broken connection

// Server is a running server with an empty database, and a user who has all rights.
type Server struct {
	Driver  string // the driver name for sql.Open
	Addr    string
	Version string // for example "PostgreSQL 15.4"

	dsnFormat  string // %s stands for the address
	dir        string
	command    func(port string) *exec.Cmd
	stopSignal os.Signal
	process    *exec.Cmd
	exited     chan struct{}

	clockShim  string // the library that sets the clock
	fixedClock error
	clockAhead time.Duration
}

// DSN returns the data source name for addr, which is s.Addr or the address of a proxy. The name
// ends with a query parameter, so the caller can append more parameters with "&".
func (s *Server) DSN(addr string) string { return fmt.Sprintf(s.dsnFormat, addr) }

// UsePq selects lib/pq as the driver for a PostgreSQL or PgBouncer server.
func (s *Server) UsePq() { s.Driver, s.dsnFormat = "postgres", postgresDSN }

// Open returns a pool that is closed when the test ends.
func (s *Server) Open(t testing.TB) *sql.DB { return Open(t, s.Driver, s.DSN(s.Addr)) }

// Open calls sql.Open, and closes the pool when the test ends.
func Open(t testing.TB, driver, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

// FixedClock returns the reason why MoveClock can't be used, or nil if it can.
func (s *Server) FixedClock() error { return s.fixedClock }

// MoveClock moves the server's wall clock from where it is. Calls must not overlap.
func (s *Server) MoveClock(t testing.TB, by time.Duration) {
	t.Helper()
	s.clockAhead += by
	if err := cmp.Or(s.fixedClock, clockshim.Set(s.dir, s.clockAhead)); err != nil {
		t.Errorf("move the clock of %s: %v", s.Version, err)
	}
}

// installClockShim copies the library that sets the clock to where the server's user can read it.
func (s *Server) installClockShim() error {
	if runtime.GOOS != "linux" {
		return errors.New("a server's clock can be set only on Linux")
	}
	library, err := clockshim.Library()
	if err != nil {
		return err
	}
	code, err := os.ReadFile(library)
	if err != nil {
		return err
	}
	s.clockShim = filepath.Join(s.dir, "clock.so")
	return errors.Join(os.WriteFile(s.clockShim, code, 0o755), clockshim.Set(s.dir, 0))
}

// Kill ends the server by SIGKILL.
func (s *Server) Kill() { s.stopWithSignal(os.Kill) }

// Restart starts a server that was killed, with its data and at its address.
func (s *Server) Restart(t testing.TB) {
	t.Helper()
	s.launch(t)
}

func (s *Server) stopWithSignal(sig os.Signal) {
	if s.process == nil {
		return
	}
	if s.process.Process.Signal(sig) != nil {
		_ = s.process.Process.Kill()
	}
	<-s.exited
	s.process = nil
}

func newServer(t testing.TB, driver, dsn string) *Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "distmutex-sql-") // t.TempDir is not readable for another user
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Driver: driver, Addr: ports.Reserve(t), dsnFormat: dsn, dir: dir, stopSignal: os.Kill}
	t.Cleanup(func() {
		s.stopWithSignal(s.stopSignal)
		os.RemoveAll(dir)
	})
	if err := chownToNobody(dir); err != nil {
		t.Fatal(err)
	}
	s.fixedClock = s.installClockShim()
	return s
}

// launch starts the server, and waits until it answers. It retries, because a start fails while the
// child processes of a killed PostgreSQL are still exiting.
func (s *Server) launch(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	for range 100 {
		_, port, _ := net.SplitHostPort(s.Addr)
		cmd := s.command(port)
		cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, log, log
		if s.fixedClock == nil {
			cmd.Env = clockshim.Env(s.clockShim, s.dir)
		}
		if s.exited, err = start(cmd); err != nil {
			t.Fatal(err)
		}
		s.process = cmd
		if err = s.awaitReady(ctx); err == nil {
			return
		}
		if s.stopWithSignal(s.stopSignal); ctx.Err() != nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	text, _ := os.ReadFile(log.Name())
	t.Fatalf("the server did not start: %v\n%s", err, text[max(0, len(text)-4000):])
}

func (s *Server) awaitReady(ctx context.Context) error {
	db, err := sql.Open(s.Driver, s.DSN(s.Addr))
	if err != nil {
		return err
	}
	defer db.Close()
	for {
		if err = db.PingContext(ctx); err == nil {
			return nil
		}
		select {
		case <-s.exited:
			return err
		case <-ctx.Done():
			return err
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// unpackedDir returns the folder in which scripts/servers.sh unpacks a server.
func unpackedDir(name string) string {
	cache, _ := os.UserCacheDir()
	return filepath.Join(cache, "distmutex", "servers-1", name)
}

// findProgram returns the path of the first of the programs that exists. If the environment
// variable env is set, it returns that variable's value joined with suffix instead.
func findProgram(t testing.TB, env, suffix string, programs ...string) string {
	t.Helper()
	if value := os.Getenv(env); value != "" {
		return filepath.Join(value, suffix)
	}
	for _, program := range programs {
		if path, err := exec.LookPath(program); err == nil {
			return path
		}
	}
	missing := t.Skipf
	if os.Getenv("DISTMUTEX_REQUIRE_SERVERS") == "1" {
		missing = t.Fatalf
	}
	missing("not checked: %s was not found; run scripts/servers.sh, or set %s", programs[len(programs)-1], env)
	return ""
}

// runnablePath returns a path at which the server's user can run the program. If the tests run as
// root, it copies a downloaded server out of root's cache, which that user can't read.
func (s *Server) runnablePath(t testing.TB, program, tree string) string {
	t.Helper()
	below, ok := strings.CutPrefix(program, tree)
	if !ok || os.Getuid() != 0 {
		return program
	}
	copied := filepath.Join(s.dir, "tree")
	if err := os.CopyFS(copied, os.DirFS(tree)); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(copied, below)
}

// commandOutput runs a program to its end in the server's folder.
func (s *Server) commandOutput(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	cmd.Dir = s.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
	return string(out)
}
