package outbox

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// sweepSteps deletes the rows of SQL steps that no job needs, until ctx is done. It is safe without the lease.
func (r *relay) sweepSteps(ctx context.Context) {
	for {
		err := r.settleSteps(ctx)
		if err == nil {
			err = r.deleteSteps(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			r.sweepProblem.Store(new(journal.Truncate("clean up holdfast_steps: " + err.Error())))
			r.Logger.Warn("cleaning up holdfast_steps failed; will retry", "outbox", r.Name, "error", err)
		} else {
			r.sweepProblem.Store(nil)
		}
		retry.Sleep(ctx, min(time.Minute, r.StepGrace))
	}
}

// settleSteps starts the grace period of each row that is no longer needed.
func (r *relay) settleSteps(ctx context.Context) error {
	for after := ""; ; {
		steps, err := r.database.steps(ctx, `settled_at IS NULL AND key > $1 ORDER BY settled_at, key`, after)
		if err != nil || len(steps) == 0 {
			return err
		}
		_, unneeded, err := r.splitSteps(ctx, steps)
		if err != nil {
			return err
		}
		if err := r.database.changeSteps(ctx, `UPDATE holdfast_steps SET settled_at = {now}`, unneeded); err != nil {
			return err
		}
		after = steps[len(steps)-1].Key
	}
}

// deleteSteps asks again, because the cluster may have been restored from a backup during the grace period.
func (r *relay) deleteSteps(ctx context.Context) error {
	for {
		steps, err := r.database.steps(ctx, `settled_at < {ago $1} ORDER BY settled_at, key`, r.StepGrace.Milliseconds())
		if err != nil || len(steps) == 0 {
			return err
		}
		needed, unneeded, err := r.splitSteps(ctx, steps)
		if err != nil {
			return err
		}
		if err := r.database.changeSteps(ctx, `UPDATE holdfast_steps SET settled_at = NULL`, needed); err != nil {
			return err
		}
		if err := r.database.changeSteps(ctx, `DELETE FROM holdfast_steps`, unneeded); err != nil {
			return err
		}
	}
}

// splitSteps returns the keys of the steps that a job may still read, and of the others.
func (r *relay) splitSteps(ctx context.Context, steps []registry.StoredStep) (needed, unneeded []string, err error) {
	needed, err = r.Cluster.NeededSteps(registry.WithReadLevel(ctx, registry.Linearizable), r.Name, steps)
	for _, step := range steps {
		if !slices.Contains(needed, step.Key) {
			unneeded = append(unneeded, step.Key)
		}
	}
	return needed, unneeded, err
}

// steps returns a page of rows, which fits into a request even with the longest IDs and paths.
func (d *database) steps(ctx context.Context, condition string, argument any) (steps []registry.StoredStep, err error) {
	err = d.read(ctx, func(t transaction) error {
		return t.each(func(rows *sql.Rows) error {
			var step registry.StoredStep
			err := rows.Scan(&step.Key, &step.JobID, &step.Path)
			steps = append(steps, step)
			return err
		}, `SELECT key, job_id, path FROM holdfast_steps WHERE `+condition+` LIMIT $2`, argument, registry.MaxOutboxRows)
	})
	return steps, err
}

func (d *database) changeSteps(ctx context.Context, statement string, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	return d.write(ctx, func(t transaction) error {
		_, err := t.exec(statement+` WHERE key IN ({strings $1})`, jsonList(keys))
		return err
	})
}
