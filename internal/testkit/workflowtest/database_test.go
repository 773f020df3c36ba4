package workflowtest

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// row is that of a SQL step. Its result is nil until a commit.
type row struct {
	path   string
	lock   chan struct{}
	result *jobs.StepResult
}

// database takes the place of package worksql and PostgreSQL. Its commits can be slow, lost or unconfirmed.
type database struct{ *worker }

func (e *execution) SQLStep(ctx context.Context, name string, call Call, opts []work.StepOption) (int64, error) {
	return attemptOf(ctx).sqlStep(ctx, e.run, name, call, opts)
}

func (a *attempt) sqlStep(ctx context.Context, run *work.Run, name string, call Call, opts []work.StepOption) (int64, error) {
	opts = append(opts, jobs.SQLOption[work.StepOption](func(o *jobs.SQLOptions) { o.Database = database{a.worker} }))
	return work.Do(ctx, run, name, func(ctx context.Context) (int64, error) { return attemptOf(ctx).Act(ctx, call) }, opts...)
}

func (d database) lock(ctx context.Context, step registry.StoredStep) (r *row, _ error) {
	d.locked(func() {
		if d.rows[step.Key] == nil {
			d.rows[step.Key] = &row{path: journal.WithoutKeySuffix(step.Path).String(), lock: make(chan struct{}, 1)}
		}
		r = d.rows[step.Key]
	})
	if !retry.Sleep(ctx, time.Millisecond) {
		return nil, ctx.Err()
	}
	select {
	case r.lock <- struct{}{}:
		return r, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (r *row) unlock() { <-r.lock }

func (d database) Run(ctx context.Context, run jobs.SQLRun) (*jobs.StepResult, error) {
	r, err := d.lock(ctx, run.Row)
	if err != nil {
		return nil, err
	}
	if r.result != nil {
		defer r.unlock()
		return r.result, nil
	}
	result, err := run.Body(ctx)
	if err != nil {
		r.unlock()
		return nil, err
	}
	if d.chance("conflict", 0.1) { // a serialization failure
		r.unlock()
		run.RolledBack()
		return d.Run(ctx, run)
	}
	// A commit that has been sent takes its course, whatever happens to the worker.
	confirmed := make(chan bool, 1)
	d.goroutines.Go(func() { confirmed <- d.commit(r, result) })
	select {
	case ok := <-confirmed:
		if ok {
			return result, nil
		}
	case <-ctx.Done():
	}
	return nil, jobs.ErrCommitFailed
}

func (d database) commit(r *row, result *jobs.StepResult) (confirmed bool) {
	d.strike(d.faultAt("before a commit"))
	isLost := d.crashed() || d.chance("commit", 0.1)
	d.strike(d.faultAt("during a commit"))
	time.Sleep(d.delay("commit", 1, 1, 150, 2000))
	if !isLost {
		r.result = result
	}
	r.unlock()
	d.strike(d.faultAt("after a commit"))
	return !isLost && d.chance("commit", 0.9)
}

func (d database) Find(ctx context.Context, step registry.StoredStep) (*jobs.StepResult, error) {
	r, err := d.lock(ctx, step)
	if err != nil {
		return nil, err
	}
	defer r.unlock()
	return r.result, nil
}

func (database) FindLost(context.Context, registry.StoredStep, string, uint64) (string, error) {
	return "", nil
}
