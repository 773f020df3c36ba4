package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.Workers = (*Node)(nil)

// Claiming lists the caller of ClaimNext as a worker, which is polling until done is called.
func (l nodeLog) Claiming(ctx context.Context, request registry.ClaimNextRequest) (done func()) {
	id, kinds, err := identifyWorker(ctx, request.Owner, request.Kinds)
	if err != nil || l.leader.serving(ctx) == nil {
		return func() {}
	}
	p := l.workers.contact(id, kinds, l.config.Clock.BootMs(), func(p *poller) {
		p.polls++
		p.handlers = &handlers{slices.Clone(request.HandlerVersions), slices.Clone(request.Workflows), request.Language, request.DerivesKeys}
		p.awaitsFormat = p.awaitsFormat && request.Language == ""
	})
	return func() { l.workers.endPoll(p, l.config.Clock.BootMs()) }
}

// WithLanguage returns the plain handlers that listed workers with a language have for these kinds.
func (l nodeLog) WithLanguage(kinds []string) []registry.HandlerVersion {
	return l.workers.handlersWithLanguage(kinds, l.config.Clock.BootMs())
}

// Renewed counts the renewal of a lease as contact with its holder.
func (l nodeLog) Renewed(ctx context.Context, lease registry.ProcessLease) {
	if record := l.replica.machine.Process(lease.ProcessID); record != nil {
		id, _, _ := identifyWorker(ctx, lease.Owner, nil)
		l.workers.renewed(id, record.Identity.Kind, l.config.Clock.BootMs())
	}
}

// ReportWorker implements [registry.Workers].
func (n *Node) ReportWorker(ctx context.Context, report registry.WorkerReport) error {
	id, kinds, err := identifyWorker(ctx, report.Owner, report.Kinds)
	if err := cmp.Or(rules.ValidateWorkerReport(report), err); err != nil {
		return err
	}
	defer n.leader.answer(ctx, nil)
	if n.leader.serving(ctx) == nil {
		return n.leader.notLeader()
	}
	n.workers.contact(id, kinds, n.config.Clock.BootMs(), func(p *poller) {
		p.host, p.version = report.Host, report.Version
		p.slots, p.hung, p.awaitsFormat = report.Slots, report.Hung, report.AwaitsFormat
	})
	return nil
}

// identifyWorker returns the caller's identity and the kinds that a claim for kinds would get.
func identifyWorker(ctx context.Context, owner registry.LeaseOwnerIdentity, kinds []string) (workerID, []string, error) {
	caller := cmp.Or(registry.OptionsFrom(ctx).Caller, new(registry.Caller))
	if i := slices.IndexFunc(kinds, func(kind string) bool { return !caller.MayUse(kind) }); i >= 0 {
		return workerID{}, nil, registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
			"the token is restricted to other kinds than %q: remove that kind, or use another token", kinds[i])
	}
	kinds, err := rules.ClaimKinds(caller, kinds)
	return workerID{owner.OwnerID, owner.Liveness.HostID, caller.Name, owner.Liveness.PID}, kinds, err
}

// ListWorkers implements [registry.Workers]. It joins the leader's table with the leases in the
// state, so a busy worker stays listed even across an election.
func (n *Node) ListWorkers(ctx context.Context, query registry.WorkerQuery) (registry.WorkerList, error) {
	if err := rules.ValidateString("kind", query.Kind); err != nil {
		return registry.WorkerList{}, err
	}
	running := make(map[workerID]map[string]int)
	err := n.Read(ctx, func(v fsm.View) {
		v.LeaseHolders(func(owner registry.LeaseOwnerIdentity, caller, kind string, leases int) {
			id := workerID{owner.OwnerID, owner.Liveness.HostID, caller, owner.Liveness.PID}
			if running[id] == nil {
				running[id] = make(map[string]int)
			}
			running[id][kind] = leases
		})
	})
	if err != nil {
		return registry.WorkerList{}, err
	}
	var list registry.WorkerList
	nowMs, live := n.config.Clock.BootMs(), map[workerID][]poller{}
	if n.leader.isServing() {
		live, list.Complete = n.workers.read(nowMs, running)
	}
	for id, kinds := range running {
		for kind := range kinds {
			if !slices.ContainsFunc(live[id], func(p poller) bool { return p.accepts(kind) }) {
				// The worker has been busy since before the election, and may accept further kinds.
				live[id], list.Complete = append(live[id], poller{kinds: []string{kind}, unheard: true}), false
			}
		}
	}

	caller := registry.OptionsFrom(ctx).Caller
	if caller != nil && query.Kind != "" {
		list.KindAllowed = new(caller.MayUse(query.Kind))
	}
	wanted := func(kind string) bool { return caller.MayUse(kind) && (query.Kind == "" || kind == query.Kind) }
	served, servesAll, bytes := make(map[string]bool), false, 0
	limit := min(maxWorkers, cmp.Or(query.Limit, maxWorkers))
	for _, id := range slices.SortedFunc(maps.Keys(live), compareWorkers) {
		w := describeWorker(id, live[id], running[id], caller, nowMs)
		if !slices.ContainsFunc(w.Kinds, wanted) && !(w.AllKinds && (query.Kind == "" || wanted(query.Kind))) {
			continue
		}
		servesAll = servesAll || w.AllKinds
		for _, kind := range w.Kinds {
			served[kind] = true
		}
		if w.Hung > 0 {
			list.WithHung++
		}
		if slices.ContainsFunc(live[id], func(p poller) bool { return p.handlers != nil && !p.handlers.derivesKeys }) {
			list.Outdated++
		}
		bytes += len(w.Name) + len(w.Host) + len(w.Version) + len(w.Language) + textBytes(w.Kinds)
		for _, declared := range w.HandlerVersions {
			bytes += textBytes([]string{declared.Kind})
		}
		for _, declared := range w.Workflows {
			bytes += textBytes([]string{declared.Kind, declared.Language})
		}
		list.Total++
		if list.Total <= uint64(limit) && bytes <= maxWorkerBytes {
			list.Workers = append(list.Workers, w)
		}
	}
	if list.Complete && !servesAll {
		n.replica.machine.Read(func(v fsm.View) {
			list.Unserved = v.WorkCounts(registry.MaxWorkCounts, func(kind string) bool { return wanted(kind) && !served[kind] })
		})
		// Externally owned processes need no worker.
		list.Unserved = slices.DeleteFunc(list.Unserved, func(c registry.WorkCount) bool { return c.Ready+c.Waiting == 0 })
	}
	offered := offersOf(live)
	if list.Complete {
		list.Unmatched, list.Unreplayable = offered.unmatched(n.replica.machine, wanted)
	}
	list.HandlerVersions = n.versionCounts(offered, wanted, list.Complete)
	return list, nil
}

func compareWorkers(a, b workerID) int {
	return cmp.Or(strings.Compare(a.name, b.name), strings.Compare(a.hostID, b.hostID), cmp.Compare(a.pid, b.pid), strings.Compare(a.caller, b.caller))
}

// describeWorker merges what is known of a worker, leaving out the kinds that caller may not use.
func describeWorker(id workerID, pollers []poller, running map[string]int, caller *registry.Caller, nowMs uint64) registry.Worker {
	w := registry.Worker{Name: id.name, PID: id.pid, HandlerVersions: declaredVersions(pollers, caller), Workflows: declaredWorkflows(pollers, caller)}
	// The default ID is "hostname:pid", which is all that tells the host of a worker on the bare registry.
	if host, ok := strings.CutSuffix(id.name, ":"+strconv.FormatUint(uint64(id.pid), 10)); ok && id.pid > 0 {
		w.Host = host
	}
	for _, p := range pollers {
		w.Host, w.Version, w.Slots = cmp.Or(p.host, w.Host), cmp.Or(p.version, w.Version), w.Slots+uint64(p.slots)
		w.Hung += uint64(p.hung)
		w.AwaitsFormat = w.AwaitsFormat || p.awaitsFormat
		if p.handlers != nil {
			w.Language = cmp.Or(p.handlers.language, w.Language)
		}
		w.Kinds, w.AllKinds = append(w.Kinds, p.kinds...), w.AllKinds || len(p.kinds) == 0
		if silentMs := nowMs - min(nowMs, p.lastMs); !p.unheard && (w.LastContactMs == nil || silentMs < *w.LastContactMs) {
			w.LastContactMs = &silentMs
		}
		if sinceMs, polled := p.sincePoll(nowMs); polled && (w.LastPollMs == nil || sinceMs < *w.LastPollMs) {
			w.LastPollMs = &sinceMs
		}
	}
	slices.Sort(w.Kinds)
	w.Kinds = slices.DeleteFunc(slices.Compact(w.Kinds), func(kind string) bool { return !caller.MayUse(kind) })
	for kind, leases := range running {
		if caller.MayUse(kind) {
			w.Running += uint64(leases)
		}
	}
	return w
}

// workerLister is the optional method of [Peers] with which a follower asks the leader.
type workerLister interface {
	ListWorkers(ctx context.Context, id string, query registry.WorkerQuery) (registry.WorkerList, error)
}

// leadersWorkers returns the leader's list for its totals. It returns nothing if
// the leader is unreachable, which other findings report.
func (n *Node) leadersWorkers(ctx context.Context, leader string) (list registry.WorkerList) {
	query := registry.WorkerQuery{Limit: 1}
	if leader == n.config.ID {
		// A status must not wait for a quorum.
		list, _ = n.ListWorkers(registry.WithReadLevel(ctx, registry.Stale), query)
	} else if peers, ok := n.config.Peers.(workerLister); ok && leader != "" {
		list, _ = peers.ListWorkers(ctx, leader, query)
	}
	return list
}
