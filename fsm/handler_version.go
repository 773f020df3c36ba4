package fsm

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file records the version of the handler that starts a job, and decides which claims may take
// which jobs. See spec 9.13.

// demand is what a claim asks for, and what its worker can run.
type demand struct {
	kinds                                  []string
	versions                               []registry.HandlerVersion
	workflows                              []registry.WorkflowHandler
	language                               string
	leftTo                                 []registry.HandlerVersion
	startedFirst, largeValues, derivesKeys bool
	// noSuspects means that the worker is running a suspect, and takes no other.
	noSuspects bool
}

// needs is what a process requires of a worker that asks for its kind.
type needs struct {
	workflow, journal, language              string
	version                                  uint32
	largeValues, derivedKeys, suspect, begun bool
}

func (id *lineID) needs() needs {
	return needs{id.Workflow, id.Journal, id.Language, id.Version, id.Large, id.DerivedKeys, id.Suspect, id.Begun}
}

// meets reports whether the claim may take a process of one of its kinds.
func (d *demand) meets(kind string, n needs) bool {
	if n.largeValues && !d.largeValues || n.derivedKeys && !d.derivesKeys || n.suspect && d.noSuspects {
		return false
	}
	if n.journal != "" && n.language != d.language || d.leaves(kind, n) {
		return false
	}
	h := rules.HandlersFor(d.versions, d.workflows, kind)
	// The version from before a continue-as-new says nothing about another sort of handler.
	return h.Replays(n.workflow, n.version) || !n.begun && h.Language != n.workflow
}

// takes reports whether the claim may take the processes of a sub-queue.
func (d *demand) takes(id *lineID) bool {
	return asksFor(d.kinds)(id.OfKind) && d.meets(id.OfKind, id.needs())
}

// WithHandlers returns a view whose [View.AnyReady] and [View.AnyUnserved] apply to the handlers that
// a claim declares.
func (v View) WithHandlers(claim *ClaimNextLease) View {
	v.claim = claim
	return v
}

func (v View) demand(kinds []string) (d demand) {
	if v.claim != nil {
		d = v.claim.demand()
	}
	d.kinds, d.startedFirst, d.noSuspects = kinds, v.startedFirst, v.noSuspects
	d.largeValues = v.largeValues && !v.withoutStore
	return d
}

// Unmatched counts the ready processes of a kind that have a handler version or derived keys, and for
// which no worker qualifies. It omits workflows.
func (v View) Unmatched(kind string, qualifies func(version uint32, derivedKeys bool) bool) registry.WorkCount {
	var sum summary
	if key, ok := v.state.lines.keys.Get(registry.KindKeyPrefix + kind); ok {
		for _, b := range key.branches {
			if n := b.needs; n.workflow == "" && (n.version > 0 || n.derivedKeys) && !qualifies(n.version, n.derivedKeys) {
				sum.add(&b.own)
			}
		}
	}
	return registry.WorkCount{Kind: kind, Ready: uint64(sum.ready), OldestReadyMs: sum.oldestReadyMs}
}

func (p *process) handlerVersion() uint32 {
	if p.ran == nil {
		return 0
	}
	return p.ran.HandlerVersion
}

// lowestVersion returns the version that a job has until a handler begins it.
func (p *process) lowestVersion() uint32 {
	if p.beganAsNew() {
		return p.earlier().handlerVersion()
	}
	return 0
}

// takesVersion reports whether the next claim records its version, because no handler has begun the
// job. A prefetched job that was returned has a first start, but neither an attempt nor a past lease.
func (p *process) takesVersion() bool {
	if p.handlerVersion() != p.lowestVersion() || p.workflow() != "" || p.inheritsVersion() {
		return false
	}
	if p.firstStarted != nil && (p.lease != nil || p.runs().Attempts > 0 || len(p.runs().PastLeases) > 0) {
		return false
	}
	// A continue before format 4 has left no other sign of the earlier handler.
	return !p.hasSteps()
}

// hasSteps is also correct for a row that has been replaced, whose index may have later events.
func (p *process) hasSteps() bool {
	if p.index == nil {
		_, steps := p.ofType(rules.EventStep, 0)
		return steps > 0
	}
	steps := p.index.behind(rules.EventStep, 0)
	return len(steps) > 0 && int(steps[0]) <= len(p.events)
}

// inheritsVersion reports whether the process continues the work of a handler in an earlier generation.
func (p *process) inheritsVersion() bool { return p.past != nil && p.past.inheritsVersion }

// inheritVersion gives a continued job the version of its previous generation, even if that is 0, and
// the mark of its journal.
func (p *process) inheritVersion(old *process) {
	p.past.inheritsVersion = !old.takesVersion()
	if before := old.runs(); before.HandlerVersion > 0 || before.Lenient {
		runs := p.runs()
		runs.HandlerVersion, runs.Lenient = before.HandlerVersion, before.Lenient
		runs.Workflow = old.versionedWorkflow()
		p.setRuns(runs)
	}
	if journal, language := old.journalNeeds(); journal == registry.JournalTurns {
		p.setJournal(journal, language)
	}
}

// derivesKeys reports whether the idempotency keys of a child come from its parent's.
func (p *process) derivesKeys() bool { return p.parent != nil && p.parent.KeyID != "" }

// keyFor returns a job's idempotency key for a path.
func (p *process) keyFor(path string) string {
	var record registry.ProcessRecord
	p.read(&record)
	id, epoch := rules.KeyScope(&record)
	return rules.IdempotencyKey(id, epoch, path)
}
