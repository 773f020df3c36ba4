package outbox

import (
	"database/sql"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestRows_ReadNoLargePayload lowers SQLite's limit on a value, so that a query fails if it reads one.
func TestRows_ReadNoLargePayload(t *testing.T) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "app.db"))
	must(db, err)
	defer db.Close()
	db.SetMaxOpenConns(1)
	must(nil, CreateTables(ctx, db))
	large := strconv.Quote(strings.Repeat("x", 2*registry.MaxJSONBytes))
	must(db.Exec(`INSERT INTO holdfast_outbox (nonce, kind, payload, delayed)
		VALUES (1, 'a', '1', false), (2, 'a', $1, true), (3, 'a', $1, false), (4, 'a', $1, false)`, large))
	conn, err := db.Conn(ctx)
	must(conn, err)
	must(sqlite.Limit(conn, sqlite3.SQLITE_LIMIT_LENGTH, registry.MaxJSONBytes))
	must(nil, conn.Close())

	for name, test := range map[string]struct {
		query string
		args  []any
		rows  int
		last  int64
	}{
		"new":     {newRows, []any{minLimit}, 2, 3},
		"delayed": {delayedRows, []any{0}, 1, 2},
		"listed":  {listedRows, idLists([]rowID{{seq: 4, nonce: 4}}), 1, 4},
	} {
		rows, err := (&database{Dialect: SQLite, db: db}).rows(ctx, test.query, test.args...)
		if err != nil || len(rows) != test.rows {
			t.Errorf("%s: got %d rows, want %d: %v", name, len(rows), test.rows, err)
		} else if last := rows[len(rows)-1]; last.seq != test.last || last.payloadBytes != len(large) {
			t.Errorf("%s: the last row is %d, with %d bytes", name, last.seq, last.payloadBytes)
		}
	}
}
