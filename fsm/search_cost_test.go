package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// countingTable counts the rows that ascending scans visit, and those that are looked up.
type countingTable struct {
	orderedMap[string, *process]
	visited, lookups int
}

func (c *countingTable) Get(id string) (*process, bool) {
	c.lookups++
	return c.orderedMap.Get(id)
}

func (c *countingTable) Ascend(pivot string, yield func(string, *process) bool) {
	c.orderedMap.Ascend(pivot, func(id string, p *process) bool { c.visited++; return yield(id, p) })
}

func TestASearchScansTheCopiesOfAJobOnceAndInParts(t *testing.T) {
	const copies = 2*registry.MaxPageExamined + 500
	r := newRig(t)
	s := r.m.state
	failure := &event{}
	failure.OccurredAtMs = s.ClockMs
	failure.Semantics.Terminal = &registry.EventTerminal{State: registry.StateFailed, AwaitOutput: registry.ProcessAwaitOutput{Class: registry.ClassTimeout}}
	cause := &details{provenance: registry.Provenance{CausedBy: &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "sync"}}}
	r.fill(copies, func(i int, p *process) {
		p.id, p.details = fmt.Sprintf("sync-retry-%05d", i), cause
		p.end(failure)
	})
	table := &countingTable{orderedMap: s.processes}
	s.processes = table
	defer func() { s.processes = table.orderedMap }()

	search, err := NewSearch(registry.ProcessQuery{NeedsLook: true}, registry.PageRequest{}, 0, func(string) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	for !search.Done {
		before := table.visited
		r.m.Read(search.Next)
		if part := table.visited - before; part > registry.MaxPageExamined+1 || table.visited > copies+10 {
			t.Fatalf("%d copies were scanned under one lock, and %d so far", part, table.visited)
		}
	}
	want(t, "processes that need attention", search.Result.Total, 1)
	want(t, "the newest copy", search.Result.Records[0].ID, fmt.Sprintf("sync-retry-%05d", copies-1))
}

// Parsing a text allocates, so the allocations count how often the filter is parsed.
func TestAListParsesTheDefinitionInItsFilterOnce(t *testing.T) {
	const processes = 500
	r := newRig(t)
	r.fill(processes, func(_ int, p *process) {
		p.change(func(r *registry.ProcessRegistration) { r.Identity.Definition = registry.JSON(`1`) })
	})
	allocations := func(definition string) float64 {
		return testing.AllocsPerRun(1, func() {
			r.m.Read(func(v View) {
				if page, err := v.ListProcesses(registry.ProcessListFilter{Definition: registry.JSON(definition)}, registry.PageRequest{}); err != nil || len(page.Items) > 0 {
					t.Errorf("%d processes match: %v", len(page.Items), err)
				}
			})
		})
	}
	if short, long := allocations(`2`), allocations("["+strings.Repeat("2,", 1000)+"2]"); long > short+processes {
		t.Errorf("%v allocations with a long definition, %v with a short one", long, short)
	}
}

func TestRetentionCountsLongLogsTowardItsPart(t *testing.T) {
	const processes = 4
	r := newRig(t)
	r.must(&RaiseFormat{Format: 2})
	r.must(&SetRetention{Rule: registry.RetentionRule{CompletedMs: 1}})
	done := &event{}
	done.Semantics.Terminal = &registry.EventTerminal{State: registry.StateCompleted}
	log := make([]*event, maxLooked*eventsPerLook/2)
	for i := range log {
		log[i] = done
	}
	r.fill(processes, func(_ int, p *process) { p.events, p.terminal = log, done })
	pass := RetentionPass{NowMs: 1000}
	r.m.Read(func(v View) { want(t, "processes in the first part", len(pass.Next(v)), processes/2) })
}
