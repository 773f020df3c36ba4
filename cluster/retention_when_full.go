package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// fruitlessShare is like retentionShare, for a page on which nothing can be deleted.
const fruitlessShare = 4

// sizeRetention deletes successful processes early while the state is nearly full. See ADR 0053.
type sizeRetention struct {
	*env
	replica *replica
	propose func(context.Context, decide.Decision) (fsm.Result, error)
	// now returns the time by which ages are measured, or 0 while the clock cannot be trusted.
	now func() uint64

	// pass resumes where it has stopped, so that the failed processes at the old end are read once
	// in each retention interval and not every second.
	pass      fsm.RetentionPass
	passBegan time.Time
	// deleted counts the processes that this pass has deleted.
	deleted  uint64
	youngest hourlyMinimum
}

// makeRoom runs on the leader. Unlike the cleanup by age it does not pause after a deletion, because
// it has to keep up with submissions.
func (r *sizeRetention) makeRoom(ctx context.Context) (next time.Duration, err error) {
	if time.Since(r.passBegan) >= r.config.retention {
		r.beginPass()
	}
	var due bool
	r.replica.machine.Read(func(v fsm.View) {
		due = v.Bytes() > r.pass.TargetBytes && slices.ContainsFunc(v.Retention(), deletesWhenFull)
	})
	if !due || r.config.TimeSkipping {
		return time.Second, nil
	}
	r.pass.NowMs = r.now()
	r.pass.Done = r.pass.NowMs == 0
	for !r.pass.Done {
		if err := r.deleteNext(ctx); err != nil {
			r.beginPass() // the pass is beyond processes that may still exist
			return 0, err
		}
	}
	return time.Second, nil
}

func deletesWhenFull(rule registry.RetentionRule) bool { return rule.WhenFullAfterMs != nil }

func (r *sizeRetention) beginPass() {
	if r.deleted > 0 {
		r.logger.Info("retention cleanup deleted processes to make room", "processes", r.deleted)
	}
	r.pass = fsm.RetentionPass{TargetBytes: health.Share(r.config.Limits.StateBytes, health.WhenFullPercent)}
	r.passBegan, r.deleted = time.Now(), 0
}

func (r *sizeRetention) deleteNext(ctx context.Context) error {
	var chosen []fsm.Prunable
	began := time.Now()
	r.replica.machine.Read(func(v fsm.View) { chosen = r.pass.Next(v) })
	if len(chosen) == 0 {
		retry.Sleep(ctx, fruitlessShare*time.Since(began))
	}
	for more := len(chosen) > 0; more; {
		result, err := r.propose(ctx, always(&fsm.PruneProcesses{Processes: chosen, Outlived: true, WhenFull: true}))
		if err != nil {
			return err
		}
		if result.Pruned.Processes > 0 && r.pass.NewestEarlyMs > 0 {
			r.youngest.add(time.Now(), r.pass.NowMs-r.pass.NewestEarlyMs)
		}
		r.deleted += result.Pruned.Processes
		more = result.Pruned.More
	}
	return nil
}

// hourlyMinimum is the minimum of a sliding window of one hour. It is safe for concurrent use.
type hourlyMinimum struct {
	mu sync.Mutex
	// samples ascend in both time and value, since a sample is dropped once a lower one follows.
	samples []timedSample
}

type timedSample struct {
	at    time.Time
	value uint64
}

func (m *hourlyMinimum) add(now time.Time, value uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.samples = slices.DeleteFunc(m.samples, func(s timedSample) bool { return s.value >= value || now.Sub(s.at) > time.Hour })
	m.samples = append(m.samples, timedSample{now, value})
}

// get returns 0 if nothing was added in the last hour.
func (m *hourlyMinimum) get(now time.Time) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.samples {
		if now.Sub(s.at) <= time.Hour {
			return s.value
		}
	}
	return 0
}
