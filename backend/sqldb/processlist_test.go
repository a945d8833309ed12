package sqldb

import (
	"database/sql"
	"strings"
	"testing"
)

const ourTag statementTag = "/* distmutex ABCDEFGHIJKLMNOPQRSTUVWXYZ */"

func threadRunning(state, statement string) mysqlThread {
	return mysqlThread{state: sql.NullString{String: state, Valid: state != ""}, statement: sql.NullString{String: statement, Valid: true}}
}

func TestTagIsFoundAmongADriversComments(t *testing.T) {
	ours := ourTag.apply("UPDATE locks SET version = 1")
	for text, want := range map[string]bool{
		ours:                            true,
		"/*dddbs='a shop'*/ " + ours:    true,
		"/**//*/ a */\n" + ours:         true,
		" -- a\n# b\n" + ours + " /**/": true,
		strings.Replace(ours, " ", " /*+ a hint */ ", 1): true,

		"":                false,
		"EXPLAIN " + ours: false,
		"-- " + ours:      false,
		"INSERT INTO log VALUES ('" + ours + "')": false,
		"UPDATE /* distmutex OTHER */ locks":      false,
	} {
		if got := ourTag.isAppliedTo(text); got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
}

func TestFullProcessListIsNeededOnlyIfTheShortListMayHideTheTag(t *testing.T) {
	for n := range 2 * processListTextLimit {
		full := "/*" + strings.Repeat("x", n) + "*/ " + ourTag.apply("UPDATE locks SET version = 1"+strings.Repeat(" ", processListTextLimit))
		if short := full[:processListTextLimit]; !ourTag.isAppliedTo(short) && !tagMayBeTruncated(threadRunning("", short)) {
			t.Errorf("the statement %q is missed", short)
		}
	}
	if foreign := "/* app */ INSERT INTO photos VALUES ('" + strings.Repeat("x", processListTextLimit); tagMayBeTruncated(threadRunning("", foreign[:processListTextLimit])) {
		t.Error("a statement of the program calls for the full list")
	}
}

func TestWriteIsKilledOnlyBeforeItsCommit(t *testing.T) {
	for state, want := range map[string]bool{
		"Updating":                             true,
		"update":                               true,
		"Waiting for table metadata lock":      true,
		"Commit":                               false,
		"query end":                            false,
		"waiting for handler commit":           false,
		"Waiting for semi-sync ACK from slave": false,
		"a state of a later version":           false,
		"":                                     false,
	} {
		write, read := threadRunning(state, "/* SELECT */ UPDATE locks"), threadRunning(state, "/* app */ SELECT 1")
		if got := write.isSafeToKill(); got != want {
			t.Errorf("a write in state %q: got %v, want %v", state, got, want)
		}
		if !read.isSafeToKill() {
			t.Errorf("a read in state %q is not killed", state)
		}
	}
}
