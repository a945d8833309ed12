package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"regexp"
	"slices"
	"strings"
)

// processListTextLimit is the number of characters that SHOW PROCESSLIST shows of a statement.
const processListTextLimit = 100

// mysqlThread is a row of MySQL's process list.
type mysqlThread struct {
	id               uint64
	state, statement sql.NullString
}

// preCommitWaitStates lists the thread states, in lower case, in which a write waits for a lock and
// has not begun to commit. It includes states such as "updating", since a thread's state does not
// change while it waits for a row lock.
var preCommitWaitStates = []string{
	"update", "updating", "searching rows for update",
	"waiting for table metadata lock", "waiting for schema metadata lock", "waiting for table level lock", "waiting for table flush",
	"waiting for global read lock", "waiting for commit lock", "waiting for backup lock",
}

// isSafeToKill reports whether killing the statement would undo it. A write is killed only in a
// thread state that is known to precede the commit, since the states during a commit differ between
// servers.
//
// Killing a write that has begun to commit would not undo it, but only end its wait for a
// semi-synchronous replica. Other clients could then read data that a failover may still lose.
func (t *mysqlThread) isSafeToKill() bool {
	verb, _, _ := cutVerb(t.statement.String)
	return strings.EqualFold(verb, "SELECT") || slices.Contains(preCommitWaitStates, strings.ToLower(t.state.String))
}

// findThread returns the thread that runs the statement with the tag, or nil. It uses SHOW
// PROCESSLIST, since MySQL fails to read the process list in information_schema while any statement
// contains binary data.
func findThread(ctx context.Context, conn *sql.Conn, t statementTag) (*mysqlThread, error) {
	isTagged := func(row mysqlThread) bool { return t.isAppliedTo(row.statement.String) }
	threads, err := listThreads(ctx, conn, "SHOW PROCESSLIST")
	if !slices.ContainsFunc(threads, isTagged) && slices.ContainsFunc(threads, tagMayBeTruncated) {
		// Ask for the full list only if the tag may have been cut off. That list can be large,
		// since it contains the program's own statements too.
		threads, err = listThreads(ctx, conn, "SHOW FULL PROCESSLIST")
	}
	if i := slices.IndexFunc(threads, isTagged); i >= 0 {
		return &threads[i], nil
	}
	return nil, err
}

// listThreads returns the threads that run a statement.
func listThreads(ctx context.Context, conn *sql.Conn, show string) (threads []mysqlThread, _ error) {
	rows, err := conn.QueryContext(ctx, show)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	var row mysqlThread
	wanted := map[string]any{"id": &row.id, "state": &row.state, "info": &row.statement}
	var ignored any
	targets := make([]any, len(columns))
	for i, name := range columns {
		targets[i] = cmp.Or[any](wanted[strings.ToLower(name)], &ignored)
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		if row.statement.Valid {
			threads = append(threads, row)
		}
	}
	return threads, rows.Err()
}

// isAppliedTo reports whether the statement text has this tag among the comments right after its
// verb. A driver may have added its own comments before or after the verb. A tag later in the text
// does not count, since a monitoring query may quote our statement.
func (t statementTag) isAppliedTo(text string) bool {
	_, comments, _ := cutVerb(text)
	return slices.Contains(comments, string(t))
}

// tagMayBeTruncated reports whether SHOW PROCESSLIST has cut the statement off within its first
// word and leading comments, where our tag would be.
func tagMayBeTruncated(row mysqlThread) bool {
	_, _, rest := cutVerb(row.statement.String)
	endsInComments := rest == "" || rest == "/" || rest == "-"
	return endsInComments && len(row.statement.String) >= processListTextLimit
}

var (
	// sqlComment matches a comment. One without an end takes up the rest of the text.
	sqlComment = regexp.MustCompile(`/\*(?s:.*?)(?:\*/|$)|(?:--|#).*`)

	commentsAndSpace = `(?:[[:space:]]|` + sqlComment.String() + `)*`
	statementStart   = regexp.MustCompile(`^` + commentsAndSpace + `([a-zA-Z]*)(` + commentsAndSpace + `)`)
)

// cutVerb skips a statement's leading comments, and returns its first word, the comments right
// after that word, and the remaining text.
func cutVerb(text string) (verb string, comments []string, rest string) {
	m := statementStart.FindStringSubmatch(text) // it matches every text
	return m[1], sqlComment.FindAllString(m[2], -1), strings.TrimSpace(text[len(m[0]):])
}
