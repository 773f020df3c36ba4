package outbox

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"regexp"
	"strings"
)

// Dialect is the kind of a database.
type Dialect string

// The supported databases.
const (
	Postgres Dialect = "postgres"
	SQLite   Dialect = "sqlite"
)

// DialectOf asks the database, because a driver's type says nothing once a tracer wraps it.
func DialectOf(ctx context.Context, db *sql.DB) (Dialect, error) {
	var version string
	err := db.QueryRowContext(ctx, `SELECT current_setting('server_version')`).Scan(&version)
	if err == nil {
		return Postgres, nil
	}
	if db.QueryRowContext(ctx, `SELECT sqlite_version()`).Scan(&version) == nil {
		return SQLite, nil
	}
	return "", fmt.Errorf("connect to PostgreSQL or SQLite: %w", err)
}

var (
	//go:embed schema.sql
	tables string
	//go:embed schema_postgres.sql
	postgresFunctions string
)

// Schema returns the DDL. It is idempotent.
func (d Dialect) Schema() string {
	if d == Postgres {
		return d.expand(tables) + postgresFunctions
	}
	return d.expand(tables)
}

// macros has what differs between the dialects. %s is the macro's argument.
var macros = map[string]struct{ postgres, sqlite string }{
	// The order of rows relies on a sequence that caches no values, and on SQLite's reusing none.
	"sequence": {"bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY", "integer PRIMARY KEY AUTOINCREMENT"},
	"uuid":     {"gen_random_uuid()", "lower(hex(randomblob(16)))"},
	"random":   {"(random() * 9e15)::bigint", "abs(random() / 2)"},
	"unicode":  {"current_setting('server_encoding') = 'UTF8'", "true"},
	"time":     {"timestamptz", "text"},
	"now":      {"clock_timestamp()", "strftime('%Y-%m-%d %H:%M:%f', 'now')"},
	"json":     {"json_typeof(%s::json)", "json_type(%s)"},
	// bytes is for the constraints, which an application's SQLite evaluates. That may predate octet_length.
	"bytes": {"octet_length(%s)", "length(CAST(%s AS blob))"},
	// ago is the time a number of milliseconds ago, and age the milliseconds since a time.
	"ago": {"now() - %s::bigint * interval '1 ms'", "strftime('%Y-%m-%d %H:%M:%f', julianday('now') - %s / 864e5)"},
	"age": {"(extract(epoch FROM clock_timestamp() - %s) * 1000)::bigint", "CAST((julianday('now') - julianday(%s)) * 864e5 AS integer)"},
	// strings and numbers select the elements of a JSON array, because drivers disagree about arrays.
	"strings": {"SELECT json_array_elements_text(%s::text::json)", "SELECT value FROM json_each(%s)"},
	"numbers": {"SELECT json_array_elements_text(%s::text::json)::bigint", "SELECT value FROM json_each(%s)"},
	// among compares with those numbers in a way that uses an index.
	"among": {"= ANY (ARRAY(SELECT json_array_elements_text(%s::text::json)::bigint))", "IN (SELECT value FROM json_each(%s))"},
	// By default, a table that is always nearly empty would be vacuumed by its size.
	"vacuum": {" WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, vacuum_truncate = false)", ""},
}

var macroCall = regexp.MustCompile(`\{([a-z]+)(?: ([^{}]+))?\}`)

// expand replaces each {name} and {name argument} in a statement.
func (d Dialect) expand(statement string) string {
	return macroCall.ReplaceAllStringFunc(statement, func(call string) string {
		name, argument, _ := strings.Cut(call[1:len(call)-1], " ")
		text := macros[name].sqlite
		if d == Postgres {
			text = macros[name].postgres
		}
		return strings.ReplaceAll(text, "%s", argument)
	})
}
