package archive

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-registry/holdfast/internal/app/dburl"
)

type postgres struct {
	// searchPath is that of the URL, or empty. Each transaction sets it.
	searchPath string
	// pooled is whether the last connection went through a pooler.
	pooled atomic.Bool
	// Tests shorten these.
	lockTimeout, stallTimeout time.Duration
}

func openPostgres(location *dburl.Location) *Database {
	p := &postgres{searchPath: location.SearchPath, lockTimeout: lockTimeout, stallTimeout: stallTimeout}
	return &Database{dialect: p, db: stdlib.OpenDB(*location.Postgres, stdlib.OptionAfterConnect(p.detectPooler)), name: location.Name}
}

func (*postgres) types() *strings.Replacer {
	return strings.NewReplacer("{time}", "timestamptz", "{json}", "json", "{jsonb}", "jsonb", "{partitioned}", " PARTITION BY RANGE (finished_at)")
}

// begin makes a commit durable, since the cluster deletes what it covers. It also keeps a paused archiver
// from holding its locks, and a blocked one from waiting in silence.
func (p *postgres) begin(ctx context.Context, tx *sql.Tx, purpose purpose) error {
	if purpose != forLookup {
		_, err := tx.ExecContext(ctx, fmt.Sprintf(`SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
			SET LOCAL idle_in_transaction_session_timeout = %d; SET LOCAL lock_timeout = %d;
			SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') IN ('off', 'local');
			SELECT pg_try_advisory_xact_lock_shared(%s)`, stallTimeout.Milliseconds(), p.lockTimeout.Milliseconds(), archiverMark))
		if err != nil {
			return err
		}
	}
	return p.selectSchema(ctx, tx, purpose)
}

func (*postgres) lockSchema(ctx context.Context, tx *sql.Tx) error {
	var encoding string
	err := tx.QueryRowContext(ctx, `SELECT current_setting('server_encoding') FROM pg_advisory_xact_lock(`+schemaLock+`)`).Scan(&encoding)
	if err == nil && encoding != "UTF8" {
		return fatal("the database has the encoding %s, which cannot store all text: create one with ENCODING 'UTF8' TEMPLATE template0", encoding)
	}
	return err
}

// hasState reads the catalog with a query, which unlike to_regclass sees a table that another archiver has
// created during this transaction.
func (*postgres) hasState() string {
	return `SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = current_schema() AND tablename = 'archive_state')`
}

func (*postgres) elements() string { return `SELECT json_array_elements_text($1::text::json)` }

func (*postgres) time(t time.Time) any { return t }

// maxInsertBytes keeps a statement far below PostgreSQL's limit of 1 GiB.
const maxInsertBytes = 16 << 20

// insert sends one array per column. It avoids COPY, because no timeout would end that of a paused
// archiver.
func (p *postgres) insert(ctx context.Context, tx *sql.Tx, r rows) error {
	if err := p.addPartitions(ctx, tx, r[jobs]); err != nil {
		return fmt.Errorf("create a partition: %w", err)
	}
	for _, t := range tables {
		var values, arrays []string
		for i, c := range t.columns {
			sent := c.typ
			if c.isJSON() {
				sent = "text"
			}
			values, arrays = append(values, c.name+"::"+c.typ), append(arrays, fmt.Sprintf("$%d::%s[]", i+1, sent))
		}
		statement := fmt.Sprintf(`INSERT INTO %s (%s) SELECT %s FROM unnest(%s) AS sent (%[2]s)`, t.name, t.columnNames(), strings.Join(values, ", "), strings.Join(arrays, ", "))
		for rest := r[t]; len(rest) > 0; {
			var columns []any
			columns, rest = transpose(rest)
			if _, err := tx.ExecContext(ctx, statement, columns...); err != nil {
				return fmt.Errorf("insert into %s: %w", t.name, err)
			}
		}
	}
	return nil
}

// transpose returns the columns of as many rows as fit one statement, and the other rows.
func transpose(all [][]any) (columns []any, rest [][]any) {
	count := 0
	for size := 0; count < len(all) && size < maxInsertBytes; count++ {
		for _, value := range all[count] {
			text, _ := value.(string)
			size += 8 + len(text)
		}
	}
	for i := range all[0] {
		values := make([]any, count)
		for j := range values {
			values[j] = all[j][i]
		}
		columns = append(columns, values)
	}
	return columns, all[count:]
}

// A partition covers a week, from Monday in UTC, and is named after that day. Daily ones would in time
// exceed the locks that one query may hold.
const (
	week            = 7 * 24 * time.Hour
	partitionLayout = "_20060102"
)

// partitionedTables is a list of object IDs in SQL.
const partitionedTables = `to_regclass('jobs'), to_regclass('steps'), to_regclass('failures'), to_regclass('events')`

// weekOf relies on Go's zero time being a Monday.
func weekOf(t time.Time) time.Time { return t.Truncate(week) }

// partitions returns the weeks that have a partition, oldest first.
func (*postgres) partitions(ctx context.Context, tx *sql.Tx) (weeks []time.Time, err error) {
	result, err := tx.QueryContext(ctx, `SELECT relname FROM pg_inherits JOIN pg_class ON oid = inhrelid WHERE inhparent = 'jobs'::regclass ORDER BY relname`)
	err = each(result, err, func(scan func(...any) error) error {
		var name string
		err := scan(&name)
		if start, other := time.Parse("jobs"+partitionLayout, name); other == nil {
			weeks = append(weeks, start)
		}
		return err
	})
	return weeks, err
}

func (p *postgres) addPartitions(ctx context.Context, tx *sql.Tx, jobRows [][]any) error {
	missing := make(map[time.Time]bool)
	for _, row := range jobRows {
		missing[weekOf(row[finishedAtColumn].(time.Time))] = true
	}
	existing, err := p.partitions(ctx, tx)
	if err != nil {
		return err
	}
	for _, start := range existing {
		delete(missing, start)
	}
	for start := range missing {
		for _, t := range tables {
			// CREATE TABLE … PARTITION OF would wait for every running query, and attaching does not.
			if _, err := tx.ExecContext(ctx, fmt.Sprintf(
				`CREATE TABLE %[1]s%[2]s (LIKE %[1]s INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING GENERATED); ALTER TABLE %[1]s ATTACH PARTITION %[1]s%[2]s FOR VALUES FROM ('%[3]s') TO ('%[4]s')`,
				t.name, start.Format(partitionLayout), start.Format(time.RFC3339), start.Add(week).Format(time.RFC3339))); err != nil {
				return err
			}
		}
	}
	return nil
}

// expire drops the oldest week once all of it has expired. It gives way to long queries, because every
// other one would have to queue after it.
func (p *postgres) expire(ctx context.Context, tx *sql.Tx, before time.Time) (bool, error) {
	weeks, err := p.partitions(ctx, tx)
	if err != nil || len(weeks) == 0 || weeks[0].Add(week).After(before) {
		return false, err
	}
	var names []string
	for _, t := range tables {
		names = append(names, t.name+weeks[0].Format(partitionLayout))
	}
	// A partition need not be in the schema of its table.
	var qualified string
	err = tx.QueryRowContext(ctx, `SELECT string_agg(oid::regclass::text, ', ' ORDER BY array_position($1::text[], relname::text))
		FROM pg_inherits JOIN pg_class ON oid = inhrelid WHERE relname = ANY ($1::text[]) AND inhparent IN (`+partitionedTables+`)`, names).Scan(&qualified)
	if err != nil {
		return false, err
	}
	_, err = tx.ExecContext(ctx, `SET LOCAL lock_timeout = '1s'; DROP TABLE IF EXISTS `+qualified)
	return true, err
}

func (*postgres) misconfiguration(err error) error {
	var failed *pgconn.PgError
	if !errors.As(err, &failed) {
		return nil
	}
	// PgBouncer has one code for all its errors, most of which are transient.
	if strings.HasPrefix(failed.Message, "unsupported startup parameter") {
		return fmt.Errorf("%w: remove it from the URL or PGOPTIONS, and set it with ALTER ROLE", failed)
	}
	// The classes of rejected credentials, an unknown database or schema, and a missing privilege or a
	// table that is in the way.
	if !slices.ContainsFunc([]string{"28", "3D", "3F", "42"}, func(class string) bool { return strings.HasPrefix(failed.Code, class) }) {
		return nil
	}
	if errors.As(err, new(*pgconn.ConnectError)) { // which also lists irrelevant attempts, such as one with TLS
		return failed
	}
	return err
}
