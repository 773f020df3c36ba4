package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dbos-inc/dbos-transact-golang/dbos"
)

// dbosRuns runs each workflow in its caller's process, without a queue, which is DBOS's fastest way.
type dbosRuns struct {
	*postgres
	function
	app dbos.Context
}

func startDBOS(replicated bool) startFunc[runSystem] {
	return func(ctx context.Context, work string, d disks) (runSystem, error) {
		p, err := startPostgresFor(ctx, work, d, replicated)
		if p == nil {
			return nil, err
		}
		r := &dbosRuns{postgres: p}
		if err == nil {
			err = r.launch(ctx)
		}
		return r, err
	}
}

func (r *dbosRuns) launch(ctx context.Context) error {
	// DBOS's own pool would have only 20 connections.
	app, err := dbos.NewContext(ctx, dbos.Config{AppName: "bench", SystemDBPool: r.pool, Logger: warnings})
	if err != nil {
		return err
	}
	r.app = app
	dbos.RegisterWorkflow(app, r.workflow)
	return dbos.Launch(app)
}

func (r *dbosRuns) Label() string { return r.labelOf("DBOS") }

func (r *dbosRuns) Settings() string {
	return fmt.Sprintf("Go %s, workflows run in the caller's process without a queue; %s",
		moduleVersion("github.com/dbos-inc/dbos-transact-golang"), r.postgres.Settings())
}

func (r *dbosRuns) workflow(ctx dbos.Context, in runInput) (int, error) {
	return r.function.run(in, func(name string, step func() int) (int, error) {
		return dbos.RunAsStep(ctx, func(context.Context) (int, error) { return step(), nil }, dbos.WithStepName(name))
	})
}

func (r *dbosRuns) Serve(context.Context, int) func() error { return func() error { return nil } }

// Run does not pass its context on, since DBOS would store a deadline as the workflow's timeout.
func (r *dbosRuns) Run(_ context.Context, in runInput) (int, error) {
	handle, err := dbos.RunWorkflow(r.app, r.workflow, in)
	if err != nil {
		return 0, err
	}
	return handle.GetResult()
}

func (r *dbosRuns) Completed(ctx context.Context) (count int, err error) {
	err = r.pool.QueryRow(ctx, "select count(*) from dbos.workflow_status where status = 'SUCCESS'").Scan(&count)
	return count, err
}

func (r *dbosRuns) Close() (err error) {
	if r.app != nil {
		err = dbos.Shutdown(r.app, 10*time.Second)
	}
	return errors.Join(err, r.postgres.Close())
}
