package archive

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	sqlitedriver "modernc.org/sqlite"
	sqlitecodes "modernc.org/sqlite/lib"

	"github.com/holdfast-registry/holdfast/internal/app/dburl"
)

type sqlite struct{}

func openSQLite(location *dburl.Location, write bool) (*Database, error) {
	path := location.Path
	options, needed := "mode=ro", path
	if write {
		// In WAL mode, queries do not block the archiver.
		options, needed = "_txlock=immediate&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)", filepath.Dir(path)
	}
	if _, err := os.Stat(needed); err != nil {
		return nil, err
	}
	db, err := location.OpenSQLite(options)
	if err != nil {
		return nil, err
	}
	return &Database{dialect: sqlite{}, db: db, name: location.Name, file: &sqliteFile{path: path, db: db}}, nil
}

func (sqlite) types() *strings.Replacer {
	return strings.NewReplacer("{time}", "text", "{json}", "text", "{jsonb}", "text", "{partitioned}", "")
}

// A transaction that writes has the whole file to itself.
func (sqlite) begin(context.Context, *sql.Tx, purpose) error { return nil }
func (sqlite) lockSchema(context.Context, *sql.Tx) error     { return nil }

func (sqlite) hasState() string {
	return `SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'archive_state')`
}

func (sqlite) elements() string { return `SELECT value FROM json_each($1)` }

// sqliteTime is in UTC, and compares correctly with the results of SQLite's date functions.
const sqliteTime = "2006-01-02 15:04:05.000"

func (sqlite) time(t time.Time) any { return t.UTC().Format(sqliteTime) }

// scannedTime scans a time from either database.
type scannedTime time.Time

func (s *scannedTime) Scan(value any) (err error) {
	t, ok := value.(time.Time)
	if !ok {
		t, err = time.Parse(sqliteTime, fmt.Sprint(value))
	}
	*s = scannedTime(t.UTC())
	return err
}

func (s sqlite) insert(ctx context.Context, tx *sql.Tx, r rows) error {
	for _, t := range tables {
		// The transaction closes the statement.
		statement, err := tx.PrepareContext(ctx, fmt.Sprintf(`INSERT INTO %s (%s) VALUES (?%s)`, t.name, t.columnNames(), strings.Repeat(", ?", len(t.columns)-1)))
		if err != nil {
			return err
		}
		for _, row := range r[t] {
			for i, value := range row {
				if at, ok := value.(time.Time); ok {
					row[i] = s.time(at)
				}
			}
			// A context that can be canceled would cost a goroutine for each row.
			if _, err := statement.ExecContext(context.WithoutCancel(ctx), row...); err != nil {
				return fmt.Errorf("insert into %s: %w", t.name, err)
			}
		}
	}
	return nil
}

func (s sqlite) expire(ctx context.Context, tx *sql.Tx, before time.Time) (found bool, err error) {
	for _, t := range tables { // jobs is the last
		result, err := tx.ExecContext(ctx, `DELETE FROM `+t.name+` WHERE (job_id, generation, revision, finished_at) IN
			(SELECT job_id, generation, revision, finished_at FROM jobs WHERE finished_at < $1 ORDER BY finished_at, rowid LIMIT $2)`, s.time(before), 2*batchFinishes)
		if err != nil {
			return false, err
		}
		count, _ := result.RowsAffected()
		found = count > 0
	}
	return found, nil
}

func (sqlite) misconfiguration(err error) error {
	var failed *sqlitedriver.Error
	if !errors.As(err, &failed) || failed.Code()&0xff == sqlitecodes.SQLITE_BUSY {
		return nil
	}
	return err
}
