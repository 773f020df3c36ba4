package simtest

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// completedPeriod and failedPeriod are how long finished jobs are retained.
	completedPeriod, failedPeriod = 10 * time.Minute, 15 * time.Minute
	// quotaFactor sizes a leader's quota by the state, which cannot grow to 70 % of that without ballast.
	quotaFactor = 4
	// Processes of ballastKind have no retention rule, and fill ballastPercent of the quota.
	ballastKind, ballastPercent = "ballast", 80
)

// retentionRule omits the minimum age as an older client does, so the faults that write the rule again
// must not change that age.
var retentionRule = registry.RetentionRule{
	Kind: jobKind, CompletedMs: uint64(completedPeriod.Milliseconds()), FailedMs: uint64(failedPeriod.Milliseconds()),
}

func (l *ledger) setRetention(ctx context.Context) {
	rule := retentionRule
	rule.WhenFullAfterMs = new(uint64(l.settings.WhenFullAfter.Milliseconds()))
	l.must(l.producer.SetRetention(ctx, rule))
}

// checkRetention checks retention by age, and then by size. The leader must have been applying the rule
// for a while.
func (l *ledger) checkRetention(leader *member) {
	l.checkDeleted(completedPeriod)
	if l.settings.WhenFullAfter == 0 {
		return
	}
	// Deletions make room for more ballast, until only the jobs that must be retained are left.
	for l.addBallast(leader) {
		time.Sleep(5 * time.Second)
	}
	l.checkDeleted(l.settings.WhenFullAfter)
	l.insist("prune the ballast", func() error {
		_, err := l.producer.PruneProcesses(l.ctx, math.MaxInt64, registry.ProcessListFilter{Kind: ballastKind})
		return err
	})
	for _, m := range l.members {
		if m.running() && m.hasSmallQuota {
			l.stop(m)
			l.awaitRecovery("a restart with the usual quota")
		}
	}
}

// addBallast fills the state up to ballastPercent, and reports whether there was room.
func (l *ledger) addBallast(leader *member) (added bool) {
	padding := strings.Repeat("x", 64<<10)
	for retry.Sleep(l.ctx, 100*time.Millisecond) {
		status := leader.status()
		if status.StateBytes >= status.StateQuota*ballastPercent/100 {
			break
		}
		ballast := registration(fmt.Sprint("ballast-", status.AppliedIndex)).Registration
		ballast.Identity.Kind = ballastKind
		ballast.Fencing = registry.FencingOptional
		ballast.Input.Metadata = registry.JSON(fmt.Sprintf("%q", ballast.ID+padding))
		_, err := l.producer.RegisterProcess(l.ctx, ballast)
		l.must(err)
		_, err = l.producer.CompleteProcess(l.ctx, ballast.ID, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil)
		l.must(err)
		added = true
	}
	return added
}

// checkDeleted checks that exactly the expired jobs are deleted, where successful ones expire at
// completedAge.
func (l *ledger) checkDeleted(completedAge time.Duration) {
	// A pass begins once a minute.
	const passLag = 90 * time.Second
	before := l.readClusterClock()
	retained := make(map[string]bool)
	for _, job := range l.list() {
		retained[job.ID] = true
	}
	after := l.readClusterClock()
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, job := range l.finished {
		period := failedPeriod
		if job.State == registry.StateCompleted {
			period = completedAge
		}
		leastAge, mostAge := before.Sub(job.EndedAt), after.Sub(job.EndedAt)
		switch {
		case leastAge <= 0: // the job may be newer than the list
		case retained[id] && leastAge > period+passLag:
			l.violated("retention has not deleted %s, which %s %v ago", id, job.State, leastAge)
		case retained[id]:
		case mostAge < period:
			l.violated("%s is deleted, although it %s only %v ago", id, job.State, mostAge)
		case mostAge < completedPeriod:
			l.count("job-deleted-early")
			delete(l.finished, id)
		default:
			l.count("job-expired")
			delete(l.finished, id)
		}
	}
}

// readClusterClock makes a write, without which the cluster clock does not advance.
func (l *ledger) readClusterClock() time.Time {
	l.awaitRecovery("a pause")
	return time.UnixMilli(int64(l.lastWriteMs))
}
