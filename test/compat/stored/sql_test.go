package stored

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend/sqldb"
)

// The table and its row have the format of commit dd2b8bc. ann holds "held".
func TestSQLTableOpens(t *testing.T) {
	t.Parallel()
	db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "locks.db"))
	must(t, err)
	defer db.Close()
	db.SetMaxOpenConns(1)
	_, err = db.Exec("CREATE TABLE distmutex_locks (name blob PRIMARY KEY, version text NOT NULL, record text NOT NULL) WITHOUT ROWID")
	must(t, err)
	record := fmt.Sprintf(`{"format":1,"nonce":"ZUO6ZHYKOC5DXRJ3","token":4000000000000000,"owner":"SZFeDX1LQC4wF9AQvBwOgw",`+
		`"first":4000000000000000,"term":{"stamp":"IFK537SIRU6W37JM","length_ms":600000,"ends_us":%d}}`, time.Now().Add(storedTerm).UnixMicro())
	_, err = db.Exec("INSERT INTO distmutex_locks VALUES (?, 'EWWQ6MCQEDKM33UBOM2F6VMJCX', ?)", []byte("held"), record)
	must(t, err)

	b, err := sqldb.New(db, sqldb.SQLite, nil)
	must(t, err)
	defer b.Close(context.Background())
	wantHeld(t, b, "held")
	wantOwnedBy(t, b, newLease("held", "ann"))
	wantFree(t, b, "held")
}
