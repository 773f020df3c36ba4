package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// child submits a job that can be finished without a lease. It has a parent link unless link is nil.
func (d *desk) child(parent, id string, link *registry.ParentLink, opts ...work.Option) {
	d.t.Helper()
	d.nowMs++
	opts = append(opts, work.ID(id), func(r *registry.ProcessRegistration) { r.Parent, r.Fencing = link, registry.FencingOptional })
	if parent != "" {
		opts = append(opts, work.CausedBy(parent))
	}
	if _, err := work.Submit(d.t.Context(), d.Registry, "tool", nil, opts...); err != nil {
		d.t.Fatal(err)
	}
}

// deleteEvenIfNeeded deletes a job as a prune did below storage format 8.
func (d *desk) deleteEvenIfNeeded(id string) {
	d.t.Helper()
	var log decide.Log
	decide.Through(d.Registry.Registry, func(own decide.Log) decide.Log {
		log = own
		return own
	})
	_, err := log.Propose(d.t.Context(), func(records decide.Records) (fsm.Command, error) {
		return fsm.Command{Body: &fsm.PruneProcesses{Processes: []fsm.Prunable{{ProcessID: id, Revision: records.Process(id).Revision}}}}, nil
	})
	if err != nil {
		d.t.Fatal(err)
	}
}

func named(name string) *registry.ParentLink { return &registry.ParentLink{Name: name} }

func (d *desk) succeed(id string) {
	d.t.Helper()
	d.must("process", "complete", id, "--result", `{"type":"success","value":1}`)
}

// failBecause fails a job with these recorded causes.
func (d *desk) failBecause(id, message string, causes ...journal.Path) {
	d.t.Helper()
	output := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "busy", Message: message, Raw: journal.RawCauses(causes)}
	if _, err := d.CompleteProcess(d.t.Context(), id, output, nil); err != nil {
		d.t.Fatal(err)
	}
}

func failure(path journal.Path, child string, causes ...journal.Path) journal.Entry {
	return journal.Entry{Kind: journal.KindFailure, Path: path, Child: child, Causes: causes, Error: &journal.Error{Code: "busy", Message: "429"}}
}

func TestJobTree_FollowsRecordedCauses(t *testing.T) {
	d := newDesk(t)
	d.child("", "run", nil)
	for _, name := range []string{"done", "handled", "cause", "late"} {
		d.child("run", name+"-1", named("search/"+name))
	}
	d.child("run", "audit-1", &registry.ParentLink{Name: "audit\x1b", Detached: true})
	d.child("audit-1", "below-audit", nil)
	d.child("cause-1", "fetch-1", nil)
	d.succeed("done-1")
	d.failBecause("handled-1", "a red herring")
	d.record("fetch-1", failure("get", ""))
	d.failBecause("fetch-1", "429", "get")
	d.record("cause-1", journal.Entry{Kind: journal.KindCounted, Name: "work.await fetch-1", N: 1, Value: registry.JSON(`{"type":"failure","class":"execution","code":"busy","message":"429"}`)})
	d.failBecause("cause-1", "job `fetch-1` is failed")
	d.record("run", failure("search/handled", "handled-1"), failure("search/cause", "cause-1"), failure("search", "", "search/cause"))
	d.failBecause("run", "search failed", "search")
	d.must("job", "retry", "run", "--output", "json")

	output := d.sees("job tree run", "├─ search/cause cause-1 tool failed", "│ └─ fetch-1 fetch-1 tool failed busy: 429", "late-1 tool cancelled its parent `run` has failed",
		"audit (detached)", "run-retry-1 (retry)", "descendants 3 failed, 1 cancelled, 1 completed stopped by fetch-1, step get: busy: 429", "path run > search/cause > fetch-1")
	if strings.Contains(output, "below-audit") || strings.Contains(output, "\x1b") {
		t.Errorf("it shows another tree, or a control character:\n%s", output)
	}
	d.sees("job tree run --limit 3", "└─ fetch-1", "└─ … 5 more")
	d.sees("job tree cause-1", "parent run, as search/cause")
	d.deleteEvenIfNeeded("fetch-1")
	d.sees("job tree run", "stopped by fetch-1: busy: 429")
}

func TestJobTree_CountsOmittedJobs(t *testing.T) {
	d := newDesk(t)
	d.job("run")
	for i := range 120 {
		d.child("run", fmt.Sprint("c", i), named(fmt.Sprint("part/", i)))
	}
	d.child("c118", "below", nil)
	d.failBecause("c119", "the last one")
	output := d.sees("job tree run", "├─ part/119 c119 tool failed", "└─ … 72 more - - - 72 unfinished", "descendants 1 failed, 120 unfinished", "job tree --limit 0 run")
	if lines := strings.Count(output, "\n"); lines > 56 {
		t.Errorf("%d lines", lines)
	}
	view := decode[treeView](t, d.must("job", "tree", "run", "--limit", "0", "--output", "json"))
	if len(view.Processes) != 122 || !view.Complete || view.Processes[121].ParentID != "c118" || view.Processes[121].Link != "caused_by" {
		t.Errorf("%d processes, the last is %+v", len(view.Processes), view.Processes[len(view.Processes)-1])
	}
}

func TestJobTree_CycleIsWalkedOnce(t *testing.T) {
	d := newDesk(t)
	d.child("b", "a", nil)
	d.child("a", "b", nil)
	d.sees("job tree a", "descendants 1 unfinished")
	d.sees("job cancel a --tree --wait", "sent 2 cancel requests; the whole tree has finished")
}

func TestJobCommands_ShowParentAndDescendants(t *testing.T) {
	d := newDesk(t)
	d.job("run")
	d.sees("process update run --cleanup-timeout 1m", `"cleanup_ms":60000`)
	lease := d.start("order")
	for _, id := range []string{"a", "b"} {
		d.child("run", id, named("part/"+id))
		d.record("run", journal.Entry{Kind: journal.KindSpawn, Path: journal.Path("part/" + id), Child: id, JobKind: "tool"})
	}
	if err := d.Park(t.Context(), lease, registry.Parking{Children: []registry.ChildWait{{ProcessIDs: []string{"a", "b"}}}}); err != nil {
		t.Fatal(err)
	}
	d.sees("job get run", "descendants 2 unfinished", "waiting for up to 2 children")
	d.sees("job get a", "parent run, as part/a")
	d.sees("job list", "PARENT DESCENDANTS", "up to 2 children", "ago run -", "ago - 2 unfinished")
	d.shows(t, "job list --roots", `UPDATED DESCENDANTS run order [^/]*$`)
	d.shows(t, "job cancel --roots", `the filter is empty`)
	d.sees("job cancel --roots --id-prefix a --dry-run", "0 of 0")
	d.must("job", "release", "--roots", "--kind", "none")
	d.sees("bulk show 1", "kind none, roots only")

	d.sees("job cancel run --reason late", "it has up to 1m0s to clean up")
	d.sees("job get run", "UTC: late", "cleanup may take 1m0s")
	d.sees("job get a", "by its parent: its parent `run` was canceled")
	d.sees("job list", "queued (cleaning up)")
	d.record("run", failure("part/a", "a"),
		journal.Entry{Kind: journal.KindJoined, Path: journal.GroupAll.Path("", nil), Causes: []journal.Path{"part/a"}},
		journal.Entry{Kind: journal.KindSelected, Path: journal.GroupSelect.Path("", nil), Winner: "part/b"})
	d.sees("job history run", "spawn part/a child a", `cancel requested - {"reason":"late"}`, "failure part/a child a; busy: 429", "joined work.all 1 failure, first part/a", "selected part/b")

	d.child("run", "other", nil)
	history := decode[journal.History](t, d.must("job", "history", "run", "--output", "json"))
	if !slices.EqualFunc(history.Children, []string{"a", "b"}, func(r registry.ProcessRecord, id string) bool { return r.ID == id }) {
		t.Errorf("exported children: %v", history.Children)
	}
	d.shows(t, "job retry a", `would never read a copy.* job continue run`)
	d.shows(t, "job retry a --again", `kind tool caused by a `)
}

func TestProcessPrune_CountsAttachedChildren(t *testing.T) {
	d := newDesk(t)
	d.child("", "old", nil)
	d.job("live")
	d.child("old", "old-a", named("a"))
	d.child("old-a", "old-b", named("b"))
	d.child("live", "live-a", named("a"))
	d.succeed("live-a")
	d.succeed("old")
	d.nowMs += hour
	got := d.runWith("no\n", "process", "prune", "--older-than", "1m", "--id-prefix", "old-")
	if !strings.Contains(got.stderr, "currently 0 processes") {
		t.Errorf("by the children's IDs: %+v", got)
	}
	d.sees("retention set --completed 1m", "to delete 3;")
	d.must("retention", "remove")
	got = d.runWith("yes\n", "process", "prune", "--older-than", "1m", "--status", "completed")
	if !strings.Contains(got.stderr, "currently 3 processes") || !strings.Contains(got.stdout, "deleted processes    3\n") {
		t.Errorf("by the root's status: %+v", got)
	}
	d.remain("live live-a")
}
