package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// holder identifies the leases that one worker holds on processes of one kind. It leaves out the
// incarnation, because a worker uses a new one for every claim.
type holder struct {
	ownerID, hostID, caller, kind string
	pid                           uint32
}

// holding is an entry of the index of holders.
type holding struct {
	holder
	leases *int
}

func newHolders() tree[holding] {
	return newTree(func(a, b holding) bool {
		if a.ownerID != b.ownerID {
			return a.ownerID < b.ownerID
		}
		return cmp.Or(strings.Compare(a.kind, b.kind), cmp.Compare(a.pid, b.pid), strings.Compare(a.hostID, b.hostID), strings.Compare(a.caller, b.caller)) < 0
	})
}

// holder returns false unless a worker is running the process. A process that ClaimNext has never
// dispatched, such as a lock, has no worker.
func (p *process) holder() (holder, bool) {
	if p == nil || p.ended() || !p.leased() || p.ran == nil || p.ran.Attempts == 0 {
		return holder{}, false
	}
	owner := &p.lease.Owner
	return holder{owner.OwnerID, owner.Liveness.HostID, p.lease.Caller, p.common.Identity.Kind, owner.Liveness.PID}, true
}

func (q *queue) moveHolder(old, p *process) {
	before, was := old.holder()
	after, is := p.holder()
	if was == is && before == after {
		return
	}
	if was {
		entry, _ := q.holders.Get(holding{holder: before})
		*entry.leases--
		if *entry.leases == 0 {
			q.holders.Delete(entry)
		}
	}
	if is {
		entry, ok := q.holders.Get(holding{holder: after})
		if !ok {
			entry = holding{after, new(int)}
			q.holders.Set(entry)
		}
		*entry.leases++
	}
}

// LeaseHolders calls visit with the number of processes that each worker is running, once per
// kind. Of the owner, only the ID, the host ID and the PID are set. caller is empty without TLS.
func (v View) LeaseHolders(visit func(owner registry.LeaseOwnerIdentity, caller, kind string, leases int)) {
	v.state.queue.holders.Scan(func(h holding) bool {
		visit(registry.LeaseOwnerIdentity{OwnerID: h.ownerID, Liveness: registry.LeaseOwnerLiveness{HostID: h.hostID, PID: h.pid}}, h.caller, h.kind, *h.leases)
		return true
	})
}

// hostedJob is an entry of the index of jobs by the host of their worker. Only reads use that index.
type hostedJob struct{ hostID, bootID, id string }

func (j hostedJob) before(other hostedJob) bool {
	switch {
	case j.hostID != other.hostID:
		return j.hostID < other.hostID
	case j.bootID != other.bootID:
		return j.bootID < other.bootID
	}
	return j.id < other.id
}

// workerLiveness returns the liveness of the worker whose death would orphan the process, or nil. An
// owner_bound process stays with the worker that has started it, even after its lease has expired.
func (p *process) workerLiveness() *registry.LeaseOwnerLiveness {
	switch {
	case p == nil || p.lease == nil || p.ended() || p.common.Disposition == registry.ExternallyOwned:
		return nil
	case p.leased():
		return &p.lease.Owner.Liveness
	case p.common.Disposition == registry.OwnerBound && p.firstStarted != nil:
		return &p.firstStarted.Owner.Liveness
	}
	return nil
}

func (p *process) hostedJob() hostedJob {
	worker := p.workerLiveness()
	if worker == nil || worker.Kind != registry.LivenessLocalProcess {
		return hostedJob{}
	}
	return hostedJob{worker.HostID, worker.BootID, p.id}
}

// LeasesOnHost calls visit for each live lease that a caller holds on the host and boot of host, with the
// holder's liveness. It also visits the expired lease of an owner_bound process, with the liveness of the
// owner that has started it. It omits externally owned processes, and kinds that the caller may not use.
func (v View) LeasesOnHost(host registry.LeaseOwnerLiveness, caller *registry.Caller, visit func(worker registry.LeaseOwnerLiveness, lease registry.ProcessLease)) {
	s, name := v.state, ""
	if caller != nil {
		name = caller.Name
	}
	s.queue.hosted.Ascend(hostedJob{hostID: host.HostID, bootID: host.BootID}, func(job hostedJob) bool {
		p, _ := s.processes.Get(job.id)
		worker := *p.workerLiveness()
		if !worker.SameHost(host) {
			return false
		}
		if p.lease.Caller == name && caller.MayUse(p.common.Identity.Kind) {
			visit(worker, *s.show(p))
		}
		return true
	})
}

// LeasesOf returns up to limit live leases that a caller holds for one incarnation, and that expire
// within ttlMs.
func (v View) LeasesOf(owner registry.LeaseOwnerIdentity, caller *registry.Caller, ttlMs uint64, limit int) (leases []registry.ProcessLease) {
	s, name := v.state, ""
	if caller != nil {
		name = caller.Name
	}
	s.queue.timers.Scan(func(timer moment) bool {
		if p, _ := s.processes.Get(timer.id); s.live(p.lease) && p.lease.Owner.SameIncarnation(owner) && p.lease.Caller == name {
			leases = append(leases, *s.show(p))
		}
		return timer.ms <= addClamped(s.LeaseTimeMs, ttlMs, 0) && len(leases) < limit
	})
	slices.SortFunc(leases, func(a, b registry.ProcessLease) int { return cmp.Compare(a.FencingToken, b.FencingToken) })
	return leases
}
