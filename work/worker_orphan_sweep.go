package work

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/locks"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// The limits of one sweep; the next one resumes where it stopped. Leases are read only for jobs
// that may need recovery.
const (
	maxSweptRows   = 5000
	maxSweptLeases = 500
)

// pageTimeout is how long a sweep waits for a page. Any node can serve it, even without a leader.
const pageTimeout = 2 * time.Second

// sweeper recovers jobs that other workers have orphaned. It covers all kinds, because recovery
// needs no handler. Spec A22, 7.3.
type sweeper struct {
	worker *Worker
	// next is the page token at which the next sweep starts.
	next string
}

// run sweeps immediately, because this worker may be replacing one that crashed, and then
// periodically.
func (s *sweeper) run(ctx context.Context) {
	for {
		if err := s.sweep(ctx); err != nil && ctx.Err() == nil {
			message := "sweep for orphaned jobs failed; will retry"
			if retry.Transient(err) {
				// The first sweep runs at startup, so it also reveals a wrong address early:
				// ClaimNext may block for a minute.
				message = "worker cannot reach the cluster; will retry"
			}
			s.worker.logger.Warn(message, "error", err)
		}
		jobs.PauseSweeps(ctx)
		interval := s.worker.sweepInterval
		if !retry.Sleep(ctx, interval/2+rand.N(interval)) {
			return
		}
	}
}

// sweep scans unfinished jobs until it reaches a limit or the end of the list.
func (s *sweeper) sweep(ctx context.Context) error {
	w, self := s.worker, client.LocalOwner(s.worker.id)
	w.abandonOrphans(ctx)
	leases := 0
	for rows := 0; rows < maxSweptRows && leases < maxSweptLeases; {
		// A stale read is enough: everything is checked again under the lease.
		stale, cancel := context.WithTimeout(registry.WithReadLevel(ctx, registry.Stale), pageTimeout)
		page, err := w.registry.ListNonTerminal(stale, registry.PageRequest{Size: registry.DefaultPageSize, Token: s.next})
		cancel()
		if err != nil {
			s.next = ""
			return err
		}
		for _, record := range page.Items {
			looked, err := s.sweepJob(ctx, record, self)
			switch {
			case ctx.Err() != nil || retry.Transient(err) || errors.Is(err, registry.ErrHistoryLost):
				return err
			case err != nil:
				// An error on one job must not stop the sweep.
				w.logger.Warn("failed to recover orphaned job", "job", record.ID, "error", err)
			}
			if looked {
				leases++
			}
		}
		rows += len(page.Items)
		if s.next = page.NextToken; s.next == "" {
			return nil
		}
	}
	return nil
}

// recoveryOf returns what a sweep by self does with a job.
func recoveryOf(job *registry.ProcessRecord, self registry.LeaseOwnerIdentity) jobs.Recovery {
	return jobs.RecoveryOf(job, func(owner registry.LeaseOwnerIdentity) bool {
		return client.JudgeHolder(owner, self) == registry.VerdictDead
	})
}

// sweepJob recovers a job if its lease is free or its holder is dead. looked reports whether the
// lease was read.
func (s *sweeper) sweepJob(ctx context.Context, record registry.ProcessRecord, self registry.LeaseOwnerIdentity) (looked bool, err error) {
	w := s.worker
	first := recoveryOf(&record, self)
	if first == jobs.Ignore {
		return false, nil
	}
	held, err := locks.LiveLease(registry.WithReadLevel(ctx, registry.Stale), w.registry, record.ID)
	switch {
	case err != nil:
		return true, err
	case held != nil && client.JudgeHolder(held.Owner, self) != registry.VerdictDead:
		return true, nil
	case held == nil && first == jobs.Requeue: // ClaimNext will dispatch it anyway
		return true, nil
	case first == jobs.Requeue:
		return true, ignoreLostRace(s.requeue(ctx, &record, *held, self))
	}
	lease, err := w.claim(ctx, record.ID, self, client.WithReclaim())
	if err != nil {
		return true, ignoreLostRace(err)
	}
	defer lease.Release(ctx)
	outcome, err := s.actOn(ctx, lease, self)
	if err == nil && outcome != "" {
		w.report(Settled{JobID: record.ID, Kind: record.Identity.Kind, Outcome: outcome}, nil)
	}
	return true, ignoreLostRace(err)
}

// requeue ends the lease of a dead holder. Its own has no TTL, or the job would lose another attempt
// if this worker died before the release.
func (s *sweeper) requeue(ctx context.Context, job *registry.ProcessRecord, dead registry.ProcessLease, self registry.LeaseOwnerIdentity) error {
	w := s.worker
	outcome, err := w.registry.ReclaimProcessLease(ctx, job.ID, self, dead, registry.VerdictDead, 0)
	if err != nil || outcome.Acquired == nil {
		return err
	}
	w.report(Settled{JobID: job.ID, Kind: job.Identity.Kind, Outcome: OutcomeReleased}, nil)
	return w.registry.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: job.ID, LeaseToken: outcome.Acquired.LeaseToken})
}

// actOn rereads the job and its lease while holding the lease, and applies the action that is still
// needed. The caller releases the lease.
func (s *sweeper) actOn(ctx context.Context, lease *client.Lease, self registry.LeaseOwnerIdentity) (Outcome, error) {
	w, id := s.worker, lease.Lease().ProcessID
	held, err := w.registry.GetProcessLease(ctx, id)
	if err != nil || held == nil || held.LeaseToken != lease.Lease().LeaseToken {
		return "", err
	}
	record, err := w.registry.GetProcess(ctx, id)
	if err != nil {
		return "", err
	}
	switch recoveryOf(&record, self) {
	case jobs.AbandonRequested:
		return OutcomeAbandoned, abandon(ctx, lease, &record, registry.WriterReconciledRequest)
	case jobs.AbandonDead:
		return OutcomeAbandoned, abandon(ctx, lease, &record, registry.WriterSweep)
	case jobs.Requeue:
		return OutcomeReleased, nil
	}
	return "", nil
}

// ignoreLostRace drops the errors that result from losing a race with another worker.
func ignoreLostRace(err error) error {
	var busy *client.BusyError
	switch code := registry.CodeOf(err); {
	case errors.As(err, &busy), errors.Is(err, client.ErrLeaseLost):
		return nil
	case code == registry.CodeNotFound, code == registry.CodeTerminal, code == registry.CodeReplayConflict:
		return nil
	}
	return err
}
