package archive

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// No timeout of PostgreSQL 15 ends a session whose client has vanished in the middle of a statement, so
// it keeps its locks for as long as its socket stays open. The archiver that it blocks terminates it.
// That is safe at any moment, because rows and cursor are committed together.

const (
	// lockTimeout is how long an archiver waits for a lock before it looks at who has it.
	lockTimeout = 5 * time.Second
	// stallTimeout is how long an archiver may keep its transaction waiting.
	stallTimeout = 15 * time.Second
)

// These are keys of advisory locks in SQL. Every transaction of an archiver shares archiverMark, which
// tells it from other sessions. Its application_name would not: users share URLs, and PgBouncer passes a
// name on to the next client that has none.
const (
	schemaLock   = `hashtext('holdfast archive')`
	archiverMark = `hashtext('holdfast archiver')`
)

// blockersQuery lists the sessions that have a lock on the archive in schema $1, writers first and then
// by age. It says of each whether it is an archiver that has stalled for $2 milliseconds while migrating,
// or, given $3, in any transaction.
const blockersQuery = `WITH locks AS (
	SELECT pid, mode, CASE WHEN locktype = 'advisory' AND objsubid = 1 THEN classid::bigint << 32 | objid::bigint END AS key,
		(SELECT relname FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace WHERE pg_class.oid = relation
			AND nspname = $1 AND relname ~ '^(archive_state|archive_ranges|jobs|steps|failures|events)(_[0-9]+)?$') AS name
	FROM pg_locks WHERE granted AND pid <> pg_backend_pid() AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
), holders AS (
	SELECT pid, bool_or(name IS NOT NULL) AS reads, bool_or(name IS NOT NULL AND mode <> 'AccessShareLock') AS writes,
		bool_or(key = ` + schemaLock + `) IS TRUE AS migrates, bool_or(key = ` + archiverMark + `) AS marked
	FROM locks GROUP BY pid
)
SELECT pid, format('session %s (role %s, application "%s", %s%s)', pid, usename, application_name, coalesce(state, 'state not visible'),
		CASE WHEN NOT (writes OR migrates) THEN ', only reading' END) AS description,
	(wait_event_type = 'Client' AND state_change < clock_timestamp() - $2::bigint * interval '1 ms'
		AND (migrates OR $3 AND reads AND marked)) IS TRUE AS stalled
FROM holders JOIN pg_stat_activity USING (pid) WHERE reads OR migrates
ORDER BY stalled DESC, writes OR migrates DESC, xact_start LIMIT 3`

// lockNotAvailable is the error code of a lock timeout.
const lockNotAvailable = "55P03"

type blocker struct {
	pid         int
	description string
	stalled     bool
}

// unblock returns any error but a lock timeout unchanged. For that one, it terminates the sessions of
// stalled archivers, and adds who holds locks.
func (a *archiver) unblock(ctx context.Context, cause error) error {
	p, ok := a.Database.dialect.(*postgres)
	var failed *pgconn.PgError
	if !ok || !errors.As(cause, &failed) || failed.Code != lockNotAvailable {
		return cause
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	// Only the holder of the lease knows that a writer is not just slow.
	leased := a.attached && a.advance(ctx, cursor{}) == nil
	var found []string
	err := a.Database.transact(ctx, forRead, func(tx *sql.Tx) error {
		blockers, err := p.blockers(ctx, tx, leased)
		if err != nil {
			return err
		}
		for _, b := range blockers {
			found = append(found, b.description)
			if !b.stalled {
				continue
			}
			if err := terminate(ctx, tx, b.pid); err != nil {
				return fmt.Errorf("terminate stalled session %d: %w", b.pid, err)
			}
			a.Logger.Warn("terminated the database session of a stalled archiver", "pid", b.pid)
		}
		return nil
	})
	if len(found) > 0 {
		cause = fmt.Errorf("%w; locks are held by %s: if that persists, end a session with pg_terminate_backend", cause, strings.Join(found, ", "))
	}
	if err != nil {
		return fmt.Errorf("%w; %v", cause, err)
	}
	return cause
}

func (p *postgres) blockers(ctx context.Context, tx *sql.Tx, leased bool) (all []blocker, err error) {
	var schema sql.NullString
	if err := tx.QueryRowContext(ctx, `SELECT current_schema()`).Scan(&schema); err != nil {
		return nil, err
	}
	// A session belongs to the role that logged in, not to one that it has switched to.
	if _, err := tx.ExecContext(ctx, `SET LOCAL ROLE NONE`); err != nil {
		return nil, err
	}
	result, err := tx.QueryContext(ctx, blockersQuery, schema.String, p.stallTimeout.Milliseconds(), leased)
	err = each(result, err, func(scan func(...any) error) error {
		var b blocker
		err := scan(&b.pid, &b.description, &b.stalled)
		all = append(all, b)
		return err
	})
	return all, err
}

// terminate ends a session unless it has moved on since this transaction began: a pooler may have given
// it to another client.
func terminate(ctx context.Context, tx *sql.Tx, pid int) error {
	_, err := tx.ExecContext(ctx, fmt.Sprintf(`SELECT pg_stat_clear_snapshot();
		SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = %d AND state_change < now()`, pid))
	return err
}
