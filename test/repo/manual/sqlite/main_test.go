package main

import (
	"database/sql"
	"testing"
)

// The program in doc/stores/sql.md must store its lock's row in the database file that the
// program names, locks.db.
func TestProgramLocksInItsFile(t *testing.T) {
	t.Chdir(t.TempDir())
	main()
	db, err := sql.Open("sqlite", "file:locks.db")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var rows int
	if err := db.QueryRow("SELECT count(*) FROM distmutex_locks WHERE name = ?", []byte("report")).Scan(&rows); err != nil || rows != 1 {
		t.Errorf("the lock has %d rows (%v), want one", rows, err)
	}
}
