package outbox

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

const (
	// quietPeriod is how long the relay polls after a row before it asks for notifications.
	quietPeriod = 10 * time.Millisecond
	// Without notifications, the interval of polls grows with the time since the last row.
	shortestPoll = 2 * time.Millisecond
	longestPoll  = 20 * time.Millisecond
	// listenInterval spaces the attempts to open a connection that listens.
	listenInterval = time.Minute
)

// wakeup tells the relay when to look for new rows.
//
// Writers notify only while the relay holds an advisory lock. Otherwise they hold it themselves, shared, until
// they commit. Once the relay has the lock, each row is therefore either visible or will be notified.
type wakeup struct {
	database *database
	logger   *slog.Logger
	// conn listens, and is nil where that is impossible. table is the second key of the lock.
	conn             *sql.Conn
	table            int32
	locked           bool
	lastRows, opened time.Time
}

// wait returns when there may be new rows, or after at most the given time.
func (w *wakeup) wait(ctx context.Context, most time.Duration) {
	if most <= 0 {
		return
	}
	quiet := time.Since(w.lastRows)
	if w.conn == nil && w.database.Dialect == Postgres && time.Since(w.opened) > listenInterval {
		w.listen(ctx)
	}
	if w.locked {
		w.use(ctx, most, func(ctx context.Context, conn *pgx.Conn) error {
			if _, err := conn.WaitForNotification(ctx); ctx.Err() == nil {
				return err
			}
			return nil
		})
		return
	}
	if w.conn != nil && quiet > quietPeriod {
		w.use(ctx, queryTimeout, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, `SELECT pg_try_advisory_lock($1, $2)`, int32(lockClass), w.table).Scan(&w.locked)
		})
	}
	if !w.locked {
		retry.Sleep(ctx, min(max(quiet/10, shortestPoll), longestPoll, most))
	}
}

// noteRows stops the notifications, because more rows may follow.
func (w *wakeup) noteRows(ctx context.Context) {
	w.lastRows = time.Now()
	if w.locked {
		w.locked = false
		w.use(ctx, queryTimeout, func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, `SELECT pg_advisory_unlock_all()`)
			return err
		})
	}
}

// listen needs the trigger, the driver pgx, a connection to spare, and no pooler.
func (w *wakeup) listen(ctx context.Context) {
	w.opened = time.Now()
	if limit := w.database.db.Stats().MaxOpenConnections; limit > 0 && limit < 3 {
		return
	}
	err := w.database.read(ctx, func(t transaction) error {
		return t.queryRow(`SELECT tgrelid::integer FROM pg_trigger WHERE tgrelid = 'holdfast_outbox'::regclass AND tgname = 'holdfast_outbox_notify' AND tgenabled <> 'D'`).Scan(&w.table)
	})
	if err == nil {
		timed, cancel := context.WithTimeout(ctx, renewInterval)
		defer cancel()
		w.conn, err = w.database.db.Conn(timed)
		if err == nil {
			err = w.database.db.PingContext(timed) // a pool of pgx has a limit of its own
		}
	}
	if err != nil {
		w.close()
		w.logger.Debug("polling for new rows", "reason", err)
		return
	}
	w.use(ctx, queryTimeout, func(ctx context.Context, conn *pgx.Conn) error {
		var pid uint32
		if err := conn.QueryRow(ctx, `SELECT pg_backend_pid()`, pgx.QueryExecModeSimpleProtocol).Scan(&pid); err != nil {
			return err
		}
		if pid != conn.PgConn().PID() { // a pooler makes up the ID that it announces
			return errPooled
		}
		_, err := conn.Exec(ctx, `LISTEN holdfast_outbox`)
		return err
	})
}

var (
	errPooled = errors.New("the connection goes through a pooler")
	errNoPgx  = errors.New("the driver is not pgx")
)

// use closes the connection after an error.
func (w *wakeup) use(ctx context.Context, timeout time.Duration, f func(context.Context, *pgx.Conn) error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := w.conn.Raw(func(raw any) error {
		if conn, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
			return f(ctx, conn.Conn())
		}
		return errNoPgx
	})
	if err != nil {
		w.logger.Debug("polling for new rows", "reason", err)
		w.close()
	}
}

// close keeps the connection, with its lock, from returning to the pool.
func (w *wakeup) close() {
	if w.conn == nil {
		return
	}
	discard(w.conn)
	w.conn, w.locked = nil, false
}
