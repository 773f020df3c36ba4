package outbox

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// database runs the relay's transactions.
type database struct {
	Dialect
	db         *sql.DB
	searchPath string
	// unicode is false if the encoding of the database may lack a character.
	unicode bool
}

const queryTimeout = 30 * time.Second

// postgresSettings makes a transaction fail on a standby, which may still show deleted rows, and makes a
// deletion durable before its receipt is dropped. A paused relay loses its locks. Scans are off because
// a cached plan may date from when the table was empty. A policy that would hide rows becomes an error.
const postgresSettings = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE;
	SET LOCAL idle_in_transaction_session_timeout = '10s'; SET LOCAL enable_seqscan = off; SET LOCAL jit = off; SET LOCAL row_security = off;
	SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') IN ('off', 'local')`

// transaction expands the macros of its statements.
type transaction struct {
	Dialect
	ctx context.Context
	tx  *sql.Tx
}

func (t transaction) exec(statement string, args ...any) (affected int64, err error) {
	result, err := t.tx.ExecContext(t.ctx, t.expand(statement), args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (t transaction) queryRow(query string, args ...any) *sql.Row {
	return t.tx.QueryRowContext(t.ctx, t.expand(query), args...)
}

// each calls scan for every row of a query.
func (t transaction) each(scan func(*sql.Rows) error, query string, args ...any) error {
	rows, err := t.tx.QueryContext(t.ctx, t.expand(query), args...)
	if err != nil {
		return err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

func (d *database) read(ctx context.Context, body func(transaction) error) error {
	return d.transact(ctx, &sql.TxOptions{ReadOnly: d.Dialect == SQLite}, body)
}

// write must begin with a statement that writes, because SQLite does not wait to upgrade a read lock.
func (d *database) write(ctx context.Context, body func(transaction) error) error {
	return d.transact(ctx, nil, body)
}

func (d *database) transact(ctx context.Context, options *sql.TxOptions, body func(transaction) error) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	conn, err := d.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	err = d.transactOn(ctx, conn, options, body)
	// A new connection may reach the primary. It also has no statement that was prepared under a rule,
	// which PostgreSQL would keep applying after the rule is dropped.
	if state := SQLState(err); state == stateOnStandby || state == stateReadOnly || d.Dialect == Postgres && errors.Is(err, errNoEffect) {
		discard(conn)
	}
	return err
}

// PostgreSQL's error codes for a server that takes no writes.
const (
	stateOnStandby = "0A000"
	stateReadOnly  = "25006"
)

// SQLState returns the code of an error of PostgreSQL, or "". pgx and lib/pq have this method.
func SQLState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// discard closes a connection instead of returning it to the pool.
func discard(conn *sql.Conn) {
	_ = conn.Raw(func(raw any) error {
		// The driver may only hand it back to a pool of pgx.
		if wrapper, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = wrapper.Conn().Close(ctx)
		}
		return driver.ErrBadConn
	})
}

func (d *database) transactOn(ctx context.Context, conn *sql.Conn, options *sql.TxOptions, body func(transaction) error) error {
	tx, err := conn.BeginTx(ctx, options)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if d.Dialect == Postgres {
		_, err = tx.ExecContext(ctx, postgresSettings)
		// A connection pooler would not keep the path between transactions.
		if err == nil && d.searchPath != "" {
			_, err = tx.ExecContext(ctx, `SELECT set_config('search_path', $1, true)`, d.searchPath)
		}
	}
	if err == nil {
		err = body(transaction{d.Dialect, ctx, tx})
	}
	if err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	return ctx.Err() // a commit that is canceled while it waits for a standby still succeeds
}

// awaitStandbys makes the commit wait until the synchronous standbys have all that the transaction has
// read. A row can be visible before that, if its own commit was canceled.
func (t transaction) awaitStandbys() error {
	if t.Dialect != Postgres {
		return nil
	}
	_, err := t.exec(`UPDATE holdfast_outbox_state SET id = id WHERE id = 1 AND current_setting('synchronous_standby_names') <> ''`)
	return err
}

// indexStepsByJob serves the check that every SQL step makes in a restored cluster.
const indexStepsByJob = `CREATE INDEX IF NOT EXISTS holdfast_steps_job_id ON holdfast_steps (job_id)`

// CreateTables creates the tables and functions if any is missing.
func CreateTables(ctx context.Context, db *sql.DB) error {
	dialect, err := DialectOf(ctx, db)
	if err != nil {
		return err
	}
	return (&database{Dialect: dialect, db: db}).createTables(ctx)
}

func (d *database) createTables(ctx context.Context) error {
	query := `SELECT count(*) = 4 FROM sqlite_master WHERE name IN ('holdfast_outbox', 'holdfast_outbox_rejected', 'holdfast_outbox_state', 'holdfast_steps')`
	if d.Dialect == Postgres {
		query = `SELECT num_nulls(to_regclass('holdfast_outbox'), to_regclass('holdfast_outbox_rejected'), to_regclass('holdfast_outbox_state'),
			to_regclass('holdfast_steps'), to_regproc('holdfast_begin_step')) = 0`
	}
	var complete bool
	if err := d.read(ctx, func(t transaction) error { return t.queryRow(query).Scan(&complete) }); err != nil || complete {
		return err
	}
	script := d.Schema()
	if d.Dialect == Postgres {
		// What is missing goes beside the outbox, whatever precedes its schema on the search path.
		script = fmt.Sprintf(`SELECT pg_advisory_xact_lock(%d, 0);
			SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class WHERE oid = to_regclass('holdfast_outbox');
			%s`, lockClass, script)
	}
	err := d.write(ctx, func(t transaction) error {
		_, err := t.tx.ExecContext(t.ctx, script)
		return err
	})
	if err != nil {
		return fmt.Errorf("create the tables, which `holdfast outbox schema %s` prints: %w", d.Dialect, err)
	}
	return nil
}

// lockClass is the first key of the advisory locks, as in the trigger. It spells "hold".
const lockClass = 1752132708

const schemaVersion = 1

// binding is the row of holdfast_outbox_state. cluster and outbox are empty before the first relay.
type binding struct{ database, cluster, outbox string }

// prepare creates what is missing, and returns what the database belongs to.
func (d *database) prepare(ctx context.Context) (b binding, err error) {
	if err := d.createTables(ctx); err != nil {
		return b, err
	}
	var version int
	load := func(t transaction) error {
		return t.queryRow(`SELECT schema_version, database_id, cluster_id, outbox, {unicode} FROM holdfast_outbox_state WHERE id = 1`).
			Scan(&version, &b.database, &b.cluster, &b.outbox, &d.unicode)
	}
	if err = d.read(ctx, load); errors.Is(err, sql.ErrNoRows) {
		err = d.write(ctx, func(t transaction) error {
			if _, err := t.exec(`INSERT INTO holdfast_outbox_state VALUES (1, $1, $2, '', '', 0) ON CONFLICT DO NOTHING`, schemaVersion, rand.Text()); err != nil {
				return err
			}
			return load(t)
		})
	}
	if err == nil && version > schemaVersion {
		err = fatal("the tables have schema version %d, and this relay supports up to %d: upgrade it", version, schemaVersion)
	}
	return b, err
}

// errSuperseded means that holdfast_outbox_state no longer has this relay's fencing token.
var errSuperseded = errors.New("another relay has taken over the database, or the database was replaced")

// bind fences the transactions of earlier relays. It fails if the binding has changed since it was read.
func (d *database) bind(ctx context.Context, old binding, cluster, outbox string, fencingToken uint64) error {
	return d.write(ctx, func(t transaction) error {
		return expectState(t.exec(`UPDATE holdfast_outbox_state SET cluster_id = $1, outbox = $2, fencing_token = $3
			WHERE id = 1 AND database_id = $4 AND cluster_id = $5 AND outbox = $6`, cluster, outbox, int64(fencingToken), old.database, old.cluster, old.outbox))
	})
}

// fence locks the state, so that the next relay waits for this transaction.
func (t transaction) fence(fencingToken uint64) error {
	return expectState(t.exec(`UPDATE holdfast_outbox_state SET fencing_token = fencing_token WHERE id = 1 AND fencing_token = $1`, int64(fencingToken)))
}

func expectState(affected int64, err error) error {
	if err == nil && affected != 1 {
		return errSuperseded
	}
	return err
}
