package archive

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

type postgres struct{}

// openPostgres takes what follows the scheme of a URL.
func openPostgres(rest string) (*Database, error) {
	name, err := withoutPasswords(rest)
	if err != nil {
		return nil, err
	}
	// An error about the URL without its passwords is safe to print.
	if _, err := pgx.ParseConfig(name); err != nil {
		return nil, err
	}
	config, err := pgx.ParseConfig("postgres:" + rest)
	if err != nil {
		return nil, errors.New(encodePassword)
	}
	// A prepared statement keeps the plan that it got while a new partition was empty, and does not pass
	// every connection pooler.
	if config.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	}
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = 10 * time.Second
	}
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = "holdfast archive"
	}
	config.RuntimeParams["client_encoding"] = "UTF8"
	return &Database{dialect: postgres{}, db: stdlib.OpenDB(*config), name: name}, nil
}

const encodePassword = "the URL is invalid: percent-encode any of / ? # @ % in its password, or leave that out and set PGPASSWORD"

func withoutPasswords(rest string) (string, error) {
	rest, ok := strings.CutPrefix(rest, "//")
	if !ok {
		return "", errors.New("a PostgreSQL URL begins with postgres://")
	}
	rest, query, _ := strings.Cut(rest, "?")
	hosts, path, hasPath := strings.Cut(rest, "/")
	user := ""
	if at := strings.LastIndexByte(hosts, '@'); at >= 0 {
		user, _, _ = strings.Cut(hosts[:at], ":")
		user, hosts = user+"@", hosts[at+1:]
	}
	parameters, err := url.ParseQuery(query)
	// An @ that comes later than this belongs to a password which has ended the host early.
	if err != nil || strings.Contains(path, "@") || user == "" && !hasPath && strings.Contains(query, "@") {
		return "", errors.New(encodePassword)
	}
	parameters.Del("password")
	parameters.Del("sslpassword")
	return strings.TrimSuffix("postgres://"+user+hosts+"/"+path+"?"+strings.ReplaceAll(parameters.Encode(), "+", "%20"), "?"), nil
}

func (postgres) types() *strings.Replacer {
	return strings.NewReplacer("{time}", "timestamptz", "{json}", "json", "{jsonb}", "jsonb", "{partitioned}", " PARTITION BY RANGE (finished_at)")
}

// begin makes the commit durable, since the cluster deletes what it covers, and keeps a paused archiver
// from holding its locks.
func (postgres) begin(ctx context.Context, tx *sql.Tx) error {
	_, err := tx.ExecContext(ctx, `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '15s';
		SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'`)
	return err
}

func (postgres) lockSchema(ctx context.Context, tx *sql.Tx) error {
	var encoding string
	err := tx.QueryRowContext(ctx, `SELECT current_setting('server_encoding') FROM pg_advisory_xact_lock(hashtext('holdfast archive'))`).Scan(&encoding)
	if err == nil && encoding != "UTF8" {
		return fatal("the database has the encoding %s, which cannot store all text: create one with ENCODING 'UTF8' TEMPLATE template0", encoding)
	}
	return err
}

// hasState reads the catalog with a query, which unlike to_regclass sees a table that another archiver has
// created during this transaction.
func (postgres) hasState() string {
	return `SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = current_schema() AND tablename = 'archive_state')`
}

func (postgres) elements() string { return `SELECT json_array_elements_text($1::text::json)` }

func (postgres) time(t time.Time) any { return t }

// maxInsertBytes keeps a statement far below PostgreSQL's limit of 1 GiB.
const maxInsertBytes = 16 << 20

// insert sends one array per column. It avoids COPY, because no timeout would end that of a paused
// archiver.
func (p postgres) insert(ctx context.Context, tx *sql.Tx, r rows) error {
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

// weekOf relies on Go's zero time being a Monday.
func weekOf(t time.Time) time.Time { return t.Truncate(week) }

// partitions returns the weeks that have a partition, oldest first.
func (postgres) partitions(ctx context.Context, tx *sql.Tx) (weeks []time.Time, err error) {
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

func (p postgres) addPartitions(ctx context.Context, tx *sql.Tx, jobRows [][]any) error {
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
func (p postgres) expire(ctx context.Context, tx *sql.Tx, before time.Time) (bool, error) {
	weeks, err := p.partitions(ctx, tx)
	if err != nil || len(weeks) == 0 || weeks[0].Add(week).After(before) {
		return false, err
	}
	var names []string
	for _, t := range tables {
		names = append(names, t.name+weeks[0].Format(partitionLayout))
	}
	_, err = tx.ExecContext(ctx, `SET LOCAL lock_timeout = '1s'; DROP TABLE IF EXISTS `+strings.Join(names, ", "))
	return true, err
}

func (postgres) misconfiguration(err error) error {
	// The classes of rejected credentials, an unknown database or schema, and a missing privilege or a
	// table that is in the way.
	var failed *pgconn.PgError
	if !errors.As(err, &failed) || !slices.ContainsFunc([]string{"28", "3D", "3F", "42"}, func(class string) bool { return strings.HasPrefix(failed.Code, class) }) {
		return nil
	}
	if errors.As(err, new(*pgconn.ConnectError)) { // which also lists irrelevant attempts, such as one with TLS
		return failed
	}
	return err
}
