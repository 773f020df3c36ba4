package archive

import (
	"context"
	"crypto/rand"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/dburl"
)

// A dialect is what differs between PostgreSQL and SQLite.
type dialect interface {
	// types replaces the placeholders of a migration.
	types() *strings.Replacer
	// begin configures a transaction.
	begin(ctx context.Context, tx *sql.Tx, purpose purpose) error
	// lockSchema excludes other migrations until the transaction ends.
	lockSchema(ctx context.Context, tx *sql.Tx) error
	// hasState returns a query for whether the table archive_state exists.
	hasState() string
	// elements returns a subquery for the strings of the JSON array $1.
	elements() string
	time(t time.Time) any
	insert(ctx context.Context, tx *sql.Tx, r rows) error
	// expire deletes a bounded part of what finished before a time, and reports whether it found any.
	expire(ctx context.Context, tx *sql.Tx, before time.Time) (bool, error)
	// misconfiguration returns what to tell an operator if an error from opening the database needs one,
	// and otherwise nil.
	misconfiguration(err error) error
}

// Database is the SQL database of an archive.
type Database struct {
	dialect
	db *sql.DB
	// name is its URL without passwords.
	name string
	// file is nil for PostgreSQL.
	file *sqliteFile
}

// Open checks a URL and returns its database, without connecting to it. Unless it is opened for writing,
// a missing SQLite file is an error.
func Open(url string, write bool) (*Database, error) {
	location, err := dburl.Parse(url, "holdfast archive")
	if err != nil {
		return nil, err
	}
	if location.Postgres != nil {
		return openPostgres(location), nil
	}
	return openSQLite(location, write)
}

// String returns a URL without passwords that identifies the database from any directory.
func (d *Database) String() string { return d.name }

// Close closes its connections.
func (d *Database) Close() error { return d.db.Close() }

// closeIdle closes the idle connections, so that the next transaction opens a new one.
func closeIdle(db *sql.DB) {
	db.SetMaxIdleConns(0)
	db.SetMaxIdleConns(1)
}

// A purpose is what a transaction is for.
type purpose int

const (
	forLookup purpose = iota // a read by a user
	forRead                  // a read by the archiver
	forWrite
	forCreate // a write that may create the tables
)

// transact runs a transaction. Every statement needs one, since it selects the schema.
func (d *Database) transact(ctx context.Context, purpose purpose, body func(*sql.Tx) error) error {
	if d.file == nil || purpose == forLookup {
		return d.runTransaction(ctx, purpose, body)
	}
	return d.file.use(func() error {
		// SQLite would create an empty file, and delete the log of one that has only been moved.
		if purpose != forCreate && d.file.missing() {
			return errEmpty
		}
		return d.runTransaction(ctx, purpose, body)
	})
}

func (d *Database) runTransaction(ctx context.Context, purpose purpose, body func(*sql.Tx) error) error {
	tx, err := d.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: purpose == forLookup || purpose == forRead})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := d.begin(ctx, tx, purpose); err != nil {
		return err
	}
	if err := body(tx); err != nil {
		return err
	}
	return tx.Commit()
}

//go:embed migrations/*.sql
var migrations embed.FS

// schemaVersion is the number of the last migration.
const schemaVersion = 1

// errEmpty means that the database lacks the archive's tables.
var errEmpty = errors.New("it has no archive")

// migrate upgrades the tables. If there are none, it creates them or else returns errEmpty.
func (d *Database) migrate(ctx context.Context, create bool) error {
	purpose := forWrite
	if create {
		purpose = forCreate
	}
	return d.transact(ctx, purpose, func(tx *sql.Tx) error {
		if err := d.lockSchema(ctx, tx); err != nil {
			return err
		}
		installed, err := d.installedVersion(ctx, tx)
		if err != nil || installed == schemaVersion {
			return err
		}
		if installed == 0 && !create {
			return errEmpty
		}
		for version := installed + 1; version <= schemaVersion; version++ {
			script, err := migrations.ReadFile(fmt.Sprintf("migrations/%d.sql", version))
			if err == nil {
				_, err = tx.ExecContext(ctx, d.types().Replace(string(script)))
			}
			if err != nil {
				return fmt.Errorf("create the tables, which need an existing database or schema of their own: %w", err)
			}
		}
		if installed == 0 {
			_, err = tx.ExecContext(ctx, `INSERT INTO archive_state VALUES ($1, $2, '', 0, 0)`, schemaVersion, rand.Text())
		} else {
			_, err = tx.ExecContext(ctx, `UPDATE archive_state SET schema_version = $1`, schemaVersion)
		}
		return err
	})
}

// installedVersion returns 0 for a database without the tables.
func (d *Database) installedVersion(ctx context.Context, tx *sql.Tx) (version int, err error) {
	var exists bool
	if err := tx.QueryRowContext(ctx, d.hasState()).Scan(&exists); err != nil || !exists {
		return 0, err
	}
	if err := tx.QueryRowContext(ctx, `SELECT schema_version FROM archive_state`).Scan(&version); err != nil {
		return 0, fmt.Errorf("read archive_state: %w", err)
	}
	return version, checkVersion(version)
}

func checkVersion(version int) error {
	if version > schemaVersion {
		return fatal("the database has schema version %d, and this binary supports up to %d: upgrade holdfast", version, schemaVersion)
	}
	return nil
}

// each calls visit for every row of a query, with a function that scans the row.
func each(result *sql.Rows, err error, visit func(scan func(...any) error) error) error {
	if err != nil {
		return err
	}
	defer func() { _ = result.Close() }()
	for result.Next() {
		if err := visit(result.Scan); err != nil {
			return err
		}
	}
	return result.Err()
}
