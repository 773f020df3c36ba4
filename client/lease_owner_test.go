package client

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/client/liveness"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestLocalOwnersAreIncarnationsOfTheirOwn(t *testing.T) {
	a, b := LocalOwner("worker"), LocalOwner("worker")
	if a.OwnerID != "worker" || len(a.IncarnationID) != 32 || a.SameIncarnation(b) {
		t.Errorf("%+v and %+v", a, b)
	}
	if a.Liveness != liveness.Self() {
		t.Errorf("liveness %+v", a.Liveness)
	}
	if err := rules.ValidateOwner("owner", a); err != nil {
		t.Error(err)
	}
	if verdict := JudgeHolder(a, b); verdict != registry.VerdictUnknown {
		t.Errorf("this process is %s to itself", verdict)
	}
}

// leases answers claims with one outcome and records what is asked.
type leases struct {
	registry.Leases
	holder    *registry.ProcessLease
	reclaimed []registry.ProcessLease
}

func (l *leases) ClaimProcessLease(_ context.Context, processID string, owner registry.LeaseOwnerIdentity, _ uint64) (registry.ProcessLeaseClaimOutcome, error) {
	if l.holder != nil {
		return registry.ProcessLeaseClaimOutcome{Busy: l.holder}, nil
	}
	return registry.ProcessLeaseClaimOutcome{Acquired: &registry.ProcessLease{ProcessID: processID, Owner: owner}}, nil
}

func (l *leases) ReclaimProcessLease(_ context.Context, processID string, owner registry.LeaseOwnerIdentity, observed registry.ProcessLease, verdict registry.HolderVerdict, _ uint64) (registry.ProcessLeaseClaimOutcome, error) {
	if verdict != registry.VerdictDead {
		return registry.ProcessLeaseClaimOutcome{}, registry.Errorf(registry.CodeInternal, registry.Fields{}, "verdict %s", verdict)
	}
	l.reclaimed = append(l.reclaimed, observed)
	return registry.ProcessLeaseClaimOutcome{Acquired: &registry.ProcessLease{ProcessID: processID, Owner: owner}}, nil
}
