package archive

import (
	"context"
	"database/sql"
)

// lacksReplicaIdentity is a condition on pg_class. PostgreSQL rejects an update of such a table once a
// publication includes it. The other tables have primary keys.
const lacksReplicaIdentity = `oid = to_regclass('archive_state') AND relreplident = 'd'
	AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND indisprimary)`

// fixesQuery returns the statements that give the role what it lacks. Each week needs new partitions,
// which only the owner of a table can attach. $1 is whether old ones are to be dropped, which the owner of
// their schema can do too.
const fixesQuery = `SELECT fix FROM (
	SELECT 1, format('GRANT CREATE ON SCHEMA %I TO %I', current_schema(), current_user)
	WHERE NOT has_schema_privilege(current_schema(), 'CREATE')
UNION ALL
	SELECT 2, format('ALTER TABLE %s.%I OWNER TO %I', relnamespace::regnamespace, relname, current_user) FROM pg_class
	WHERE NOT pg_has_role(relowner, 'USAGE') AND (oid IN (` + partitionedTables + `) OR ` + lacksReplicaIdentity + `)
UNION ALL
	SELECT 3, format('GRANT %s ON %I.%I TO %I', string_agg(privilege, ', ' ORDER BY privilege), current_schema(), name, current_user)
	FROM (VALUES ('archive_state', '{SELECT,UPDATE}'), ('archive_ranges', '{SELECT,INSERT,UPDATE}'), ('jobs', '{SELECT,INSERT,UPDATE}'),
		('steps', '{SELECT,INSERT}'), ('failures', '{SELECT,INSERT}'), ('events', '{SELECT,INSERT}')) AS needed (name, privileges),
		unnest(privileges::text[]) AS privilege
	WHERE NOT has_table_privilege(to_regclass(name), privilege) GROUP BY name
UNION ALL
	SELECT 4, format('ALTER TABLE %I.%I OWNER TO %I', nspname, relname, current_user)
	FROM pg_inherits JOIN pg_class ON pg_class.oid = inhrelid JOIN pg_namespace ON pg_namespace.oid = relnamespace
	WHERE $1 AND inhparent IN (` + partitionedTables + `) AND NOT pg_has_role(relowner, 'USAGE') AND NOT pg_has_role(nspowner, 'USAGE')
) AS fixes (step, fix) ORDER BY step, fix`

// completeSetup prepares existing tables for everything that the archiver will do, which with expiry
// includes dropping partitions. It returns the statements that it has to leave to an administrator.
func (d *Database) completeSetup(ctx context.Context, expiry bool) (fixes []string, err error) {
	if _, ok := d.dialect.(*postgres); !ok {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	// A long reader, such as pg_dump, makes this fail, and must not stop the archive. If a publication
	// then rejects an update, the archiver attaches again, which repeats this.
	_ = d.transact(ctx, forWrite, func(tx *sql.Tx) error { return setReplicaIdentity(ctx, tx) })
	err = d.transact(ctx, forRead, func(tx *sql.Tx) error {
		result, err := tx.QueryContext(ctx, fixesQuery, expiry)
		return each(result, err, func(scan func(...any) error) error {
			var fix string
			err := scan(&fix)
			fixes = append(fixes, fix)
			return err
		})
	})
	return fixes, err
}

// setReplicaIdentity is not a migration, because a new schema version would stop older archivers.
func setReplicaIdentity(ctx context.Context, tx *sql.Tx) error {
	var needed bool
	err := tx.QueryRowContext(ctx, `SELECT EXISTS (SELECT FROM pg_class WHERE pg_has_role(relowner, 'USAGE') AND `+lacksReplicaIdentity+`)`).Scan(&needed)
	if err != nil || !needed {
		return err
	}
	_, err = tx.ExecContext(ctx, `SET LOCAL lock_timeout = '1s'; ALTER TABLE archive_state REPLICA IDENTITY FULL`)
	return err
}
