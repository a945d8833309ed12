package sql_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/pressly/goose/v3"

	"github.com/distmutex/distmutex/adapters/gooselock"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
)

// migrateEnv names an environment variable that holds a DSN. If the variable is set, the test
// binary migrates that database.
const migrateEnv = "DISTMUTEX_TEST_MIGRATE"

// Three processes migrate through PgBouncer, and the first to reach migration 2 is killed there.
// The others must take over, and each migration must be committed exactly once.
func testGoose(t *testing.T, d *database) {
	db := d.openPool(t, "")
	mustExec(t, db, "CREATE TABLE runs (n serial, version int, pid int)")
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitLimit)
	defer cancel()
	self, err := os.Executable()
	must(t, err)
	dir, processes := t.TempDir(), map[int]*exec.Cmd{}
	for range 3 {
		cmd := exec.CommandContext(ctx, self)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), migrateEnv+"="+d.dsn), t.Output()
		must(t, cmd.Start())
		processes[cmd.Process.Pid] = cmd
	}
	var victim int
	eventually(t, "a process is in migration 2", func() bool {
		text, _ := os.ReadFile(filepath.Join(dir, "victim"))
		victim, _ = strconv.Atoi(string(text))
		return processes[victim] != nil
	})
	awaitWaiters(t, d.newBackend(t, db, sqldb.Options{}), "migrations", 2)
	must(t, processes[victim].Process.Kill())
	for pid, cmd := range processes {
		if err := cmd.Wait(); err != nil && pid != victim {
			t.Errorf("a surviving process: %v", err)
		}
	}

	var runs string
	must(t, db.QueryRow("SELECT string_agg(version || CASE WHEN pid = $1 THEN ' killed' ELSE '' END, ', ' ORDER BY n) FROM runs", victim).Scan(&runs))
	if want := "1 killed, 2, 3"; runs != want || countRows(t, db, "goose_db_version WHERE version_id > 0") != 3 {
		t.Errorf("the migrations that were committed are %q, want %q, and one row of goose for each", runs, want)
	}
}

func runMigrations(dsn string) error {
	ctx := context.Background()
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		return err
	}
	b, err := sqldb.New(db, sqldb.PostgreSQL, nil)
	if err != nil {
		return err
	}
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		return err
	}
	defer locks.Close(ctx)
	var migrations []*goose.Migration
	for version := int64(1); version <= 3; version++ {
		migrations = append(migrations, goose.NewGoMigration(version, &goose.GoFunc{RunTx: func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO runs (version, pid) VALUES ($1, $2)", version, os.Getpid())
			if version == 2 {
				if f, err := os.OpenFile("victim", os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600); err == nil {
					fmt.Fprint(f, os.Getpid())
					time.Sleep(time.Hour)
				}
			}
			// Pause, so that the other surviving process would start this migration too if the lock
			// did not work.
			time.Sleep(100 * time.Millisecond)
			return err
		}}, nil))
	}
	p, err := goose.NewProvider(goose.DialectPostgres, db, nil, goose.WithGoMigrations(migrations...),
		goose.WithLocker(gooselock.New(locks.Mutex("migrations"))))
	if err != nil {
		return err
	}
	_, err = p.Up(ctx)
	return err
}
