package manual_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// The statements of doc/fencing.md must update no row if the token is stale or 0. With a valid
// token they must report one updated row, even if the row already has the same body and token.
func TestSQLFenceRefusesStaleTokens(t *testing.T) {
	statements := codeBlocks(readPages(t)["doc/fencing.md"], "sql")
	if len(statements) != 5 {
		t.Fatalf("%d blocks of SQL, want a column and an update, each for PostgreSQL and for MySQL, and a read", len(statements))
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		checkFencedUpdates(t, sqltest.PostgreSQL(t), statements[0], statements[1], func(token int64) []any { return []any{"text", token, 1} })
	})
	t.Run("PostgreSQL read", func(t *testing.T) {
		checkFencedUpdates(t, sqltest.PostgreSQL(t), statements[0], statements[2], func(token int64) []any { return []any{token, 1} })
	})
	t.Run("ExampleHold_Token", func(t *testing.T) {
		checkFencedUpdates(t, sqltest.PostgreSQL(t), statements[0], exampleUpdateStatement(t), func(token int64) []any { return []any{token} })
	})
	t.Run("MySQL", func(t *testing.T) {
		if testing.Short() {
			t.Skip("it takes long, and make check runs it")
		}
		checkFencedUpdates(t, sqltest.MySQL(t), statements[3], statements[4], func(token int64) []any { return []any{"text", token, 1, token, token} })
	})
}

// exampleUpdateStatement returns the statement that ExampleHold_Token prints, with the token as $1.
func exampleUpdateStatement(t *testing.T) string {
	source, err := os.ReadFile(repoRoot + "/mutex/example_hold_test.go")
	if err != nil {
		t.Fatal(err)
	}
	format := regexp.MustCompile(`UPDATE report[^\\]*`).FindString(string(source))
	return strings.NewReplacer("%d", "$1", "%[1]d", "$1").Replace(format)
}

func checkFencedUpdates(t *testing.T, server *sqltest.Server, alter, update string, args func(token int64) []any) {
	db := server.Open(t)
	for _, statement := range []string{"CREATE TABLE report (id int PRIMARY KEY, body text)", "INSERT INTO report VALUES (1, '')", alter} {
		if _, err := db.ExecContext(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	const token = int64(backend.MaxToken) - 1
	for i, write := range []struct{ token, rows int64 }{
		{token: 0, rows: 0},
		{token: token, rows: 1},
		{token: token, rows: 1},
		{token: token + 1, rows: 1},
		{token: token, rows: 0},
	} {
		result, err := db.ExecContext(t.Context(), update, args(write.token)...)
		if err != nil {
			t.Fatal(err)
		}
		if rows, err := result.RowsAffected(); err != nil || rows != write.rows {
			t.Errorf("write %d, with token %d: got %d rows, %v; want %d", i+1, write.token, rows, err, write.rows)
		}
	}
}
