package cluster

import (
	"cmp"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file compares what the listed workers can run with what the jobs need.

// offer is a worker's request for some kinds.
type offer struct {
	worker workerID
	*poller
}

// offers indexes the requests of the live workers.
type offers struct {
	byKind     map[string][]offer
	ofAllKinds []offer
}

func offersOf(live map[workerID][]poller) offers {
	all := offers{byKind: make(map[string][]offer)}
	for id, pollers := range live {
		for i := range pollers {
			o := offer{id, &pollers[i]}
			if len(o.kinds) == 0 {
				all.ofAllKinds = append(all.ofAllKinds, o)
			}
			for _, kind := range o.kinds {
				all.byKind[kind] = append(all.byKind[kind], o)
			}
		}
	}
	return all
}

func (all offers) serve(kind string) bool { return len(all.byKind[kind])+len(all.ofAllKinds) > 0 }

// mayTake reports whether any worker can take a job with these needs, as far as is known.
func (all offers) mayTake(kind, workflow string, version uint32, derivedKeys bool) bool {
	return all.any(kind, func(o offer) bool { return o.mayQualify(kind, workflow, version, derivedKeys) })
}

func (all offers) any(kind string, qualifies func(offer) bool) bool {
	return slices.ContainsFunc(all.byKind[kind], qualifies) || slices.ContainsFunc(all.ofAllKinds, qualifies)
}

// handlerID identifies a version of the plain handler of a kind, or of its workflow in a language.
type handlerID struct {
	workflow string
	version  uint32
}

// workersByVersion returns the workers of a kind whose version is known.
func (all offers) workersByVersion(kind string) map[handlerID]map[workerID]bool {
	workers := make(map[handlerID]map[workerID]bool)
	add := func(id handlerID, worker workerID) {
		if workers[id] == nil {
			workers[id] = make(map[workerID]bool)
		}
		workers[id][worker] = true
	}
	for _, o := range slices.Concat(all.byKind[kind], all.ofAllKinds) {
		if o.handlers == nil {
			continue
		}
		h := o.handlers.of(kind)
		if h.Plain {
			add(handlerID{"", h.PlainVersion}, o.worker)
		}
		if h.Language != "" {
			add(handlerID{h.Language, h.WorkflowVersion}, o.worker)
		}
	}
	return workers
}

// unmatched counts the ready jobs of the wanted kinds for which some workers have the handler version,
// and none of these has the client library. It also counts those for whose journals no worker has both
// the language and the version.
func (all offers) unmatched(machine *fsm.Machine, wanted func(kind string) bool) (counts []registry.WorkCount, journals []registry.JournalCount) {
	machine.Read(func(v fsm.View) {
		for _, queued := range v.WorkCounts(registry.MaxWorkCounts, wanted) {
			journals = append(journals, v.Unreplayable(queued.Kind, func(language string, version uint32) bool {
				// Workers may be scaled to zero, and a missing version has a finding of its own.
				return language != "" && !all.mayTake(queued.Kind, "", version, false) || all.any(queued.Kind, func(o offer) bool {
					return o.mayQualify(queued.Kind, "", version, false) && (o.handlers == nil || o.handlers.language == language)
				})
			})...)
			count := v.Unmatched(queued.Kind, func(version uint32, derivedKeys bool) bool {
				return all.mayTake(queued.Kind, "", version, derivedKeys) || !all.mayTake(queued.Kind, "", version, false)
			})
			if count.Ready > 0 {
				counts = append(counts, count)
			}
		}
	})
	return counts, journals
}

// versionCounts returns [registry.WorkerList.HandlerVersions]. complete means that all has every worker.
func (n *Node) versionCounts(all offers, wanted func(kind string) bool, complete bool) (counts []registry.HandlerVersionCount) {
	var jobs []registry.HandlerVersionCount
	n.replica.machine.Read(func(v fsm.View) { jobs = v.HandlerVersionCounts(wanted) })
	for _, kind := range versionedKinds(jobs, all, wanted) {
		// A kind is never cut short, because a missing version would seem to be unused.
		if len(counts) >= registry.MaxWorkCounts {
			break
		}
		for _, c := range withWorkers(kind, countsOfKind(jobs, kind), all.workersByVersion(kind)) {
			c.NeedsNewerWorker = complete && c.Unfinished > 0 && all.serve(kind) && !all.mayTake(kind, c.Workflow, c.Version, false)
			counts = append(counts, c)
		}
	}
	return counts
}

// versionedKinds returns the wanted kinds of which a job or a worker has a version above 0, sorted.
func versionedKinds(jobs []registry.HandlerVersionCount, all offers, wanted func(kind string) bool) []string {
	kinds := make(map[string]bool)
	for _, c := range jobs {
		if c.Version > 0 {
			kinds[c.Kind] = true
		}
	}
	for kind, offered := range all.byKind {
		declares := func(o offer) bool { return o.handlers != nil && o.handlers.of(kind) != rules.Handlers{Plain: true} }
		if wanted(kind) && slices.ContainsFunc(offered, declares) {
			kinds[kind] = true
		}
	}
	return slices.Sorted(maps.Keys(kinds))
}

func countsOfKind(sorted []registry.HandlerVersionCount, kind string) []registry.HandlerVersionCount {
	first, _ := slices.BinarySearchFunc(sorted, kind, func(c registry.HandlerVersionCount, kind string) int { return cmp.Compare(c.Kind, kind) })
	end := first
	for end < len(sorted) && sorted[end].Kind == kind {
		end++
	}
	return sorted[first:end]
}

// withWorkers returns a count for each version of a kind that has jobs or workers, lowest first.
func withWorkers(kind string, jobs []registry.HandlerVersionCount, workers map[handlerID]map[workerID]bool) []registry.HandlerVersionCount {
	byVersion := make(map[handlerID]registry.HandlerVersionCount)
	for _, c := range jobs {
		byVersion[handlerID{c.Workflow, c.Version}] = c
	}
	for handler, ids := range workers {
		c := byVersion[handler]
		c.Kind, c.Workflow, c.Version, c.Workers = kind, handler.workflow, handler.version, uint64(len(ids))
		byVersion[handler] = c
	}
	return slices.SortedFunc(maps.Values(byVersion), func(a, b registry.HandlerVersionCount) int {
		return cmp.Or(cmp.Compare(a.Workflow, b.Workflow), cmp.Compare(a.Version, b.Version))
	})
}

// declaredVersions returns [registry.Worker.HandlerVersions], without the kinds that caller may not use.
func declaredVersions(pollers []poller, caller *registry.Caller) (versions []registry.HandlerVersion) {
	for _, p := range pollers {
		if p.handlers != nil {
			versions = append(versions, p.handlers.versions...)
		}
	}
	slices.SortFunc(versions, func(a, b registry.HandlerVersion) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Version, b.Version))
	})
	return slices.DeleteFunc(slices.Compact(versions), func(v registry.HandlerVersion) bool { return !caller.MayUse(v.Kind) })
}

// declaredWorkflows does the same for [registry.Worker.Workflows].
func declaredWorkflows(pollers []poller, caller *registry.Caller) (workflows []registry.WorkflowHandler) {
	for _, p := range pollers {
		if p.handlers != nil {
			workflows = append(workflows, p.handlers.workflows...)
		}
	}
	slices.SortFunc(workflows, func(a, b registry.WorkflowHandler) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Language, b.Language), cmp.Compare(a.Version, b.Version))
	})
	return slices.DeleteFunc(slices.Compact(workflows), func(w registry.WorkflowHandler) bool { return !caller.MayUse(w.Kind) })
}
