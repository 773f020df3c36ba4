package archive

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
)

// selectSchema makes the archive's schema the current one until the transaction ends. That is the first
// on the search path that has an archive, whatever schemas have been created ahead of it since.
func (p *postgres) selectSchema(ctx context.Context, tx *sql.Tx, purpose purpose) error {
	if p.searchPath != "" {
		if _, err := tx.ExecContext(ctx, `SELECT set_config('search_path', $1, true)`, p.searchPath); err != nil {
			return err
		}
	}
	// Behind a pooler that ignored the URL's path, 0.3.0 created the tables on the default one, which
	// NULL restores.
	if p.pooled.Load() && purpose != forCreate {
		if _, err := tx.ExecContext(ctx, `SELECT set_config('search_path', NULL, true) WHERE to_regclass('archive_state') IS NULL`); err != nil {
			return err
		}
	}
	// The rest of the path stays, for users' triggers.
	_, err := tx.ExecContext(ctx, `SELECT set_config('search_path', relnamespace::regnamespace::text || ', ' || current_setting('search_path'), true)
		FROM pg_class WHERE oid = to_regclass('archive_state')`)
	return err
}

// detectPooler relies on a pooler making up the process ID that it announces. Without a search path in
// the URL, a pooler makes no difference.
func (p *postgres) detectPooler(ctx context.Context, conn *pgx.Conn) error {
	if p.searchPath == "" {
		return nil
	}
	var pid uint32
	if err := conn.QueryRow(ctx, `SELECT pg_backend_pid()`, pgx.QueryExecModeExec).Scan(&pid); err != nil {
		_ = conn.Close(ctx)
		return err
	}
	p.pooled.Store(pid != conn.PgConn().PID())
	return nil
}

// schemasWithArchive lists them for an error message. It returns "" if there are none, or it cannot tell.
func (d *Database) schemasWithArchive(ctx context.Context) (schemas string) {
	if _, ok := d.dialect.(*postgres); !ok {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	_ = d.transact(ctx, forRead, func(tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, `SELECT coalesce(string_agg(quote_ident(schemaname), ', ' ORDER BY schemaname), '')
			FROM pg_tables WHERE tablename = 'archive_state'`).Scan(&schemas)
	})
	return schemas
}
