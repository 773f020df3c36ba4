package jobapi

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// abandonTTLMs is the TTL of the lease under which a job is abandoned. If the leader fails in between,
// a later call finds the job again after this time.
const abandonTTLMs = 10_000

// livenessSet compares whole livenesses, because a dead worker's successor can have its ID and PID.
type livenessSet map[registry.LeaseOwnerLiveness]bool

func (s livenessSet) has(owner registry.LeaseOwnerIdentity) bool { return s[owner.Liveness] }

// ReclaimJobs implements [pb.JobsServer]. It is the sweep of spec A22, with the worker's verdicts.
func (s *Service) ReclaimJobs(ctx context.Context, in *pb.ReclaimJobsRequest) (*pb.ReclaimJobsResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	dead, err := checkReclaim(in)
	if err != nil {
		return nil, err
	}
	self, out := ownerOf(in.Worker, "reclaim"), new(pb.ReclaimJobsResponse)
	listed := make(livenessSet)
	var orphans []registry.ProcessLease
	err = s.node.Read(registry.WithReadLevel(ctx, registry.Linearizable), func(v fsm.View) {
		v.LeasesOnHost(self.Liveness, registry.OptionsFrom(ctx).Caller, func(holder registry.LeaseOwnerLiveness, lease registry.ProcessLease) {
			switch {
			case holder == self.Liveness:
			case dead[holder] && len(orphans) < rules.MaxLeases:
				orphans = append(orphans, lease)
			case !listed[holder] && len(listed) < rules.MaxHolders:
				listed[holder] = true
				out.Holders = append(out.Holders, wire.LeaseOwnerLivenessToPB(holder))
			}
		})
	})
	if err != nil {
		return nil, err
	}
	reclaimed, errs := make([]bool, len(orphans)), make([]error, len(orphans))
	concurrently(len(orphans), func(i int) { reclaimed[i], errs[i] = s.reclaim(ctx, orphans[i], self, dead) })
	if i := slices.IndexFunc(errs, temporary); i >= 0 {
		return nil, errs[i]
	}
	for i := range orphans {
		// Other errors mean that the job was finished or deleted meanwhile.
		if reclaimed[i] && errs[i] == nil {
			out.Reclaimed++
		}
	}
	return out, nil
}

// checkReclaim returns the holders that a valid request calls dead.
func checkReclaim(in *pb.ReclaimJobsRequest) (livenessSet, error) {
	if err := checkWorker(in.Worker); err != nil {
		return nil, err
	}
	if len(in.Dead) > rules.MaxHolders {
		return nil, rules.ValidateCount("dead", len(in.Dead), rules.MaxHolders)
	}
	dead := make(livenessSet)
	for i, m := range in.Dead {
		liveness, err := livenessOf(fmt.Sprintf("dead[%d]", i), m)
		if err != nil {
			return nil, err
		}
		dead[liveness] = true
	}
	return dead, nil
}

// reclaim recovers one job, unless it has a newer live lease than the observed one.
func (s *Service) reclaim(ctx context.Context, observed registry.ProcessLease, self registry.LeaseOwnerIdentity, dead livenessSet) (bool, error) {
	job, err := s.node.GetProcess(ctx, observed.ProcessID)
	if err != nil {
		return false, err
	}
	ttlMs := uint64(abandonTTLMs)
	switch jobs.RecoveryOf(&job, dead.has) {
	case jobs.Ignore:
		return false, nil
	case jobs.Requeue:
		ttlMs = 0 // or the job would lose another attempt if the release failed
	}
	outcome, err := s.node.ReclaimProcessLease(ctx, job.ID, self, observed, registry.VerdictDead, ttlMs)
	if err != nil || outcome.Acquired == nil {
		return false, err
	}
	a := &attempt{Service: s, lease: &pb.JobLease{JobId: job.ID, Token: outcome.Acquired.LeaseToken, FencingToken: outcome.Acquired.FencingToken}}
	// The dead worker's last request may have started the job since it was read.
	if a.job, err = s.node.GetProcess(ctx, job.ID); err != nil {
		return false, err
	}
	switch jobs.RecoveryOf(&a.job, dead.has) {
	case jobs.AbandonRequested:
		return true, a.complete(ctx, jobs.Abandoned(&a.job, registry.WriterReconciledRequest, s.node.NowMs()))
	case jobs.AbandonDead:
		return true, a.complete(ctx, jobs.Abandoned(&a.job, registry.WriterSweep, s.node.NowMs()))
	}
	return true, s.node.CompleteProcessLease(ctx, a.completion())
}
