package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"github.com/riverqueue/river/rivertype"
)

type riverJobs struct {
	*postgres
	client *river.Client[pgx.Tx]
	// fetchCooldown is the shortest interval between two fetches of a worker. With few handlers it
	// bounds River's throughput, so the default alone would be an unfair comparison.
	fetchCooldown time.Duration
}

var (
	startDefaultRiver    = startRiver(river.FetchCooldownDefault, false)
	startTunedRiver      = startRiver(river.FetchCooldownMin, false)
	startReplicatedRiver = startRiver(river.FetchCooldownMin, true)
)

type riverJob struct{ Number int }

func (riverJob) Kind() string { return jobKind }

func startRiver(fetchCooldown time.Duration, replicated bool) startFunc[jobSystem] {
	return func(ctx context.Context, work string, d disks) (jobSystem, error) {
		p, err := startPostgresFor(ctx, work, d, replicated)
		if p == nil {
			return nil, err
		}
		r := &riverJobs{postgres: p, fetchCooldown: fetchCooldown}
		if err == nil {
			err = r.open(ctx)
		}
		return r, err
	}
}

func (r *riverJobs) open(ctx context.Context) error {
	migrator, err := rivermigrate.New(riverpgxv5.New(r.pool), nil)
	if err == nil {
		_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	}
	if err == nil {
		r.client, err = river.NewClient(riverpgxv5.New(r.pool), &river.Config{FetchCooldown: r.fetchCooldown})
	}
	return err
}

func (r *riverJobs) Label() string {
	if r.fetchCooldown == river.FetchCooldownDefault {
		return "River"
	}
	return r.labelOf("River, tuned")
}

func (r *riverJobs) Settings() string {
	return fmt.Sprintf("%s, `FetchCooldown` %v, bulk submission with `InsertMany`; %s",
		moduleVersion("github.com/riverqueue/river"), r.fetchCooldown, r.postgres.Settings())
}

func (r *riverJobs) Submit(ctx context.Context, number int) (func() error, error) {
	inserted, err := r.client.Insert(ctx, riverJob{number}, nil)
	return func() error {
		return poll(ctx, func() (bool, error) {
			job, err := r.client.JobGet(ctx, inserted.Job.ID)
			return err == nil && job.State == rivertype.JobStateCompleted, err
		})
	}, err
}

func (r *riverJobs) SubmitAll(ctx context.Context, first, count int) error {
	jobs := make([]river.InsertManyParams, count)
	for i := range jobs {
		jobs[i].Args = riverJob{first + i}
	}
	_, err := r.client.InsertMany(ctx, jobs)
	return err
}

func (r *riverJobs) Work(ctx context.Context, handlers int, ran func(int)) (func() error, error) {
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(_ context.Context, job *river.Job[riverJob]) error { ran(job.Args.Number); return nil }))
	worker, err := river.NewClient(riverpgxv5.New(r.pool), &river.Config{
		Queues:        map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: handlers}},
		Workers:       workers,
		FetchCooldown: r.fetchCooldown,
		Logger:        warnings,
	})
	if err != nil {
		return nil, err
	}
	return func() error { return worker.Stop(ctx) }, worker.Start(ctx)
}

func (r *riverJobs) Open(ctx context.Context) (count int, err error) {
	err = r.pool.QueryRow(ctx, "select count(*) from river_job where state in ('available', 'running', 'retryable', 'scheduled')").Scan(&count)
	return count, err
}

// Clear truncates, since deleted rows would slow the next round down.
func (r *riverJobs) Clear(ctx context.Context) (count int, err error) {
	if err = r.pool.QueryRow(ctx, "select count(*) from river_job where state = 'completed'").Scan(&count); err == nil {
		_, err = r.pool.Exec(ctx, "truncate river_job")
	}
	return count, err
}
