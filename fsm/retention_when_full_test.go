package fsm

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func newFullRig(t *testing.T) *rig {
	r := newLimitRig(t)
	r.must(&SetRetention{Rule: registry.RetentionRule{CompletedMs: 60_000, FailedMs: 60_000, WhenFullAfterMs: new(uint64(100))}})
	return r
}

// finishJob runs a job, and lets 10 ms pass.
func (r *rig) finishJob(id, kind string, output registry.ProcessAwaitOutput) {
	r.submit(kind, id)
	r.must(completion(id, output))
	r.tick(10)
}

// freeRoom deletes what a leader would choose if the state were too large by excess bytes.
func (r *rig) freeRoom(excess uint64) string {
	var chosen []Prunable
	r.m.Read(func(v View) {
		pass := RetentionPass{NowMs: v.Position().ClockMs, TargetBytes: v.Bytes() - min(excess, v.Bytes()-1)}
		chosen = pass.Next(v)
		want(r, "whether the pass is done", pass.Done, true)
	})
	r.must(&PruneProcesses{Processes: chosen, Outlived: true, WhenFull: true})
	var ids []string
	for _, p := range chosen {
		want(r, "whether "+p.ProcessID+" is gone", r.m.Process(p.ProcessID) == nil, true)
		ids = append(ids, p.ProcessID)
	}
	return strings.Join(ids, " ")
}

func TestWhenFull_DeletesOldestSuccessesFirst(t *testing.T) {
	r := newFullRig(t)
	r.must(&SetRetention{Rule: registry.RetentionRule{Kind: "audit", CompletedMs: 60_000}})
	r.finishJob("canceled", "mail", canceled)
	r.finishJob("own-rule", "audit", success("1"))
	r.submit("mail", "running")
	r.must(withCause(work("needed", "mail", registry.Rerunnable), "running"))
	r.must(completion("needed", success("1")))
	for _, id := range []string{"c", "b", "a"} {
		r.finishJob(id, "mail", success("1"))
	}
	r.tick(100)
	r.finishJob("young", "mail", success("1"))

	want(t, "the deletions by age", r.outlivedAfter(1), "")
	want(t, "the deletions at the target", r.freeRoom(0), "")
	want(t, "the deletions for one byte", r.freeRoom(1), "c")
	want(t, "all other deletions", r.freeRoom(never), "b a")
	for _, id := range []string{"canceled", "own-rule", "needed", "young"} {
		wrong := &PruneProcesses{Processes: []Prunable{{id, r.m.Process(id).Revision}}, Outlived: true, WhenFull: true}
		want(t, "the deletions if a leader chooses "+id, r.must(wrong).Pruned.Processes, 0)
	}
}

func TestWhenFull_WaitsForTheArchiveToStoreTheWholeTree(t *testing.T) {
	r := newFullRig(t)
	r.must(&RegisterArchive{ID: "a"})
	r.submit("mail", "root")
	r.must(child("child", "root"))
	r.must(completion("root", success("1")))
	r.must(completion("child", success("1")))
	r.tick(100)
	page, _ := r.readBacklog(registry.ArchiveCursor{}, 0)
	want(t, "the length of the backlog", len(page.Finishes), 2)
	for _, finish := range page.Finishes {
		want(t, "the deletions before "+finish.Record.ID+" is stored", r.freeRoom(never), "")
		r.must(&AdvanceArchive{Progress: registry.ArchiveProgress{ID: "a", Holder: "h", Stored: finish.Cursor}})
	}
	want(t, "the deletions", r.freeRoom(never), "root")
}
