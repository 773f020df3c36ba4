package sdkload

import (
	"context"
	"database/sql"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
)

// database is the PostgreSQL server of a workload.
type database struct {
	*pgtest.Postgres
	pool *sql.DB
}

func startDatabase(ctx context.Context, settings ...string) (*database, error) {
	addrs, err := localcluster.FreeAddrs(1)
	if err != nil {
		return nil, err
	}
	server, err := pgtest.Create(addrs[0], settings...)
	if err != nil {
		return nil, err
	}
	d := &database{Postgres: server}
	if d.pool, err = sql.Open("pgx", d.url()); err != nil {
		return nil, errors.Join(err, server.Close())
	}
	if err := server.Launch(ctx); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

func (d *database) url() string  { return d.URL("postgres") }
func (d *database) close() error { return errors.Join(d.pool.Close(), d.Close()) }

// crash kills the server, and restarts it even if the run is over.
func (d *database) crash(ctx context.Context) error {
	d.Kill()
	return d.Launch(context.WithoutCancel(ctx))
}
