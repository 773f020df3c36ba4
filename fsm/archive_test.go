package fsm

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func newArchiveRig(t *testing.T) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 3})
	r.must(&RegisterArchive{ID: "a"})
	return r
}

// failJob finishes a process, which it registers if necessary, with a message.
func (r *rig) failJob(id, message string) {
	r.Helper()
	r.must(work(id, "job", registry.Rerunnable))
	r.must(completion(id, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "failed", Message: message}))
}

func (r *rig) continueJob(id string) {
	r.Helper()
	r.must(&ContinueProcesses{Lives: []NextLife{{ProcessID: id, Revision: r.m.Process(id).Revision}}})
}

func (r *rig) readBacklog(after registry.ArchiveCursor, afterEvent uint64) (page registry.BacklogPage, err error) {
	r.m.Read(func(v View) { page, err = v.ReadBacklog(after, afterEvent, 0) })
	return page, err
}

// wantBacklog checks each finish's ID, message and number of events, here and on a replica.
func (r *rig) wantBacklog(expected string) registry.BacklogPage {
	r.Helper()
	var page registry.BacklogPage
	replica := r.replica()
	for _, r := range []*rig{replica, r} {
		page, _ = r.readBacklog(registry.ArchiveCursor{}, 0)
		var got []string
		for _, f := range page.Finishes {
			got = append(got, fmt.Sprint(f.Record.ID, ":", f.Record.Status.AwaitOutput.Message, ":", len(f.Events)))
		}
		want(r, "the backlog", strings.Join(got, " "), expected)
	}
	want(r, "the replica's consistency", replica.m.CheckConsistency(), nil)
	want(r, "the replica's hash", replica.hash(), r.hash())
	want(r, "the replica's memory", replica.memoryUsed(), r.memoryUsed())
	return page
}

func (r *rig) memoryUsed() (bytes uint64) {
	r.m.Read(func(v View) { bytes = v.Bytes() })
	return bytes
}

func advanceArchive(holder string, stored registry.ArchiveCursor) *AdvanceArchive {
	return &AdvanceArchive{Progress: registry.ArchiveProgress{ID: "a", Holder: holder, TTLMs: 1500, Stored: stored}}
}

// Covers G20.
func TestTheBacklogOutlivesPrunesAndContinues(t *testing.T) {
	r := newArchiveRig(t)
	r.must(work("p", "job", registry.Rerunnable))
	r.must(note("p", `"`+strings.Repeat("x", 100_000)+`"`, "k"))
	r.failJob("p", "first")
	r.continueJob("p")
	r.failJob("p", "second")
	r.continueJob("p")
	r.wantBacklog("p:first:1 p:second:0")
	r.failJob("p", "third")
	r.must(&PruneTerminalProcesses{CutoffMs: never})
	r.failJob("p", "reused")
	page := r.wantBacklog("p:first:1 p:second:0 p:third:0 p:reused:0")
	want(t, "the quota counts what the backlog retains", r.memoryUsed() > 100_000, true)

	r.must(advanceArchive("h", page.Finishes[0].Cursor))
	r.wantBacklog("p:second:0 p:third:0 p:reused:0")
	want(t, "an advance frees it", r.memoryUsed() < 100_000, true)
	r.must(&PruneTerminalProcesses{CutoffMs: never})
	r.must(&DropArchive{ID: "other"})
	r.wantBacklog("p:second:0 p:third:0 p:reused:0")
	r.must(&DropArchive{ID: "a"})
	r.wantBacklog("")
	want(t, "the memory after a drop", r.memoryUsed(), 0)

	r.must(&RegisterArchive{ID: "a"})
	want(t, "a new registration's position", r.wantBacklog("").Archive.First, page.Archive.Last+1)
}

func TestARegistrationAppendsEarlierFinishesByTime(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 3})
	for _, step := range []func(){func() { r.failJob("z", "1") }, func() { r.failJob("a", "2") }, func() { r.continueJob("z") }, func() { r.failJob("z", "3") }} {
		r.pass(10)
		step()
	}
	r.register("running", registry.FencingOptional)
	r.must(&RegisterArchive{ID: "a", Description: "sqlite:a"})
	page := r.wantBacklog("z:1:0 a:2:0 z:3:0")
	want(t, "the error names the archive", strings.Contains(r.refused(r.do(&RegisterArchive{ID: "b"}), registry.CodeAlreadyExists).Message, "sqlite:a"), true)

	r.must(advanceArchive("h", page.Finishes[0].Cursor))
	r.must(&RegisterArchive{ID: "a"})
	r.wantBacklog("a:2:0 z:3:0 z:1:0")
}

func TestARejectedBatchLeavesNoFinish(t *testing.T) {
	r := newArchiveRig(t)
	r.register("p", registry.FencingOptional)
	before := r.hashOfRows()
	batch, _ := NewBatch([]Command{{Body: completion("p", success("1"))}, {Body: note("unknown", "1", "")}})
	r.refused(r.do(batch), registry.CodeBatchRefused)
	want(t, "the state", r.hashOfRows(), before)
}

func TestOnlyTheHolderAdvancesTheArchiveAlongItsOwnHistory(t *testing.T) {
	r := newArchiveRig(t)
	r.failJob("p", "1")
	r.takeover(2)
	r.failJob("q", "2")
	page := r.wantBacklog("p:1:0 q:2:0")
	p, q := page.Finishes[0].Cursor, page.Finishes[1].Cursor

	r.must(advanceArchive("old", registry.ArchiveCursor{}))
	r.tick(1499)
	r.refused(r.do(advanceArchive("new", p)), registry.CodeBusy)
	r.tick(1)
	for _, foreign := range []registry.ArchiveCursor{{Position: q.Position, History: p.History}, {Position: q.Position + 1, History: q.History}} {
		r.refused(r.do(advanceArchive("new", foreign)), registry.CodeInvalidArgument)
		_, err := r.readBacklog(foreign, 0)
		wantCode(t, "a read after a foreign cursor", err, registry.CodeInvalidArgument)
	}
	r.must(advanceArchive("new", p))
	r.must(advanceArchive("new", p))
	r.refused(r.do(advanceArchive("old", q)), registry.CodeBusy)
	r.wantBacklog("q:2:0")

	r.must(&AdvanceArchive{Progress: registry.ArchiveProgress{ID: "a", Holder: "new", Problem: "disk full"}})
	want(t, "the problem", r.wantBacklog("q:2:0").Archive.Problem, "disk full")
	r.must(advanceArchive("old", q))
	r.refused(r.do(&AdvanceArchive{Progress: registry.ArchiveProgress{ID: "b", Holder: "old"}}), registry.CodeNotFound)
}

func TestARecoveryKeepsTheBacklogAndEndsTheLease(t *testing.T) {
	r := newArchiveRig(t)
	r.failJob("p", "1")
	r.must(advanceArchive("old", registry.ArchiveCursor{}))
	r.m.Begin(Beginning{ClusterID: "new", Member: Member{"n9", "i9"}, First: 1000, ClockMs: r.stamp})
	want(t, "the holder", r.wantBacklog("p:1:0").Archive.Holder, "")
}

func TestAPageOfTheBacklogEndsWithinALongLog(t *testing.T) {
	r := newArchiveRig(t)
	r.register("p", registry.FencingOptional)
	for range 5 {
		r.must(note("p", `"`+strings.Repeat("x", 400_000)+`"`, ""))
	}
	r.must(completion("p", success("1")))
	r.failJob("q", "next")
	var got []string
	for afterEvent, more := uint64(0), true; more; {
		page, err := r.readBacklog(registry.ArchiveCursor{}, afterEvent)
		wantCode(t, "the read", err, 0)
		f := page.Finishes[0]
		afterEvent, more = f.Events[len(f.Events)-1].Sequence, f.More
		got = append(got, fmt.Sprint(f.Record != nil, afterEvent, len(page.Finishes)))
	}
	want(t, "the pages", strings.Join(got, ", "), "true 2 1, false 4 1, false 5 2")
}

func TestARuleDeletesOnlyWhatARegisteredArchiveHasStored(t *testing.T) {
	r := newArchiveRig(t)
	r.must(&SetRetention{Rule: registry.RetentionRule{FailedArchived: true}})
	r.failJob("stored", "1")
	r.register("completed", registry.FencingOptional)
	r.must(completion("completed", success("1")))
	r.failJob("waiting", "2")
	var all []Prunable
	for _, id := range []string{"stored", "completed", "waiting"} {
		all = append(all, Prunable{id, r.m.Process(id).Revision})
	}
	found := func() (ids []string) {
		r.m.Read(func(v View) {
			for _, p := range new(RetentionPass).Next(v) {
				ids = append(ids, p.ProcessID)
			}
		})
		return ids
	}
	want(t, "found before the advance", len(found()), 0)
	r.must(advanceArchive("h", r.wantBacklog("stored:1:0 completed::0 waiting:2:0").Finishes[1].Cursor))
	want(t, "found after it", fmt.Sprint(found()), "[stored]")
	want(t, "deleted", r.must(&PruneProcesses{Processes: all, Outlived: true}).Pruned.Processes, 1)
	r.must(&DropArchive{ID: "a"})
	want(t, "deleted after a drop", r.must(&PruneProcesses{Processes: all, Outlived: true}).Pruned.Processes, 0)
}

func TestASnapshotWithADamagedBacklogIsRejected(t *testing.T) {
	for what, damage := range map[string]func(*frozen){
		"does not end at":                 func(s *frozen) { s.archive.Last++ },
		"is out of order":                 func(s *frozen) { s.backlog.Delete(2) },
		"without its finished generation": func(s *frozen) { s.processes.Delete("q") },
	} {
		r := newArchiveRig(t)
		r.failJob("p", "1")
		r.must(&PruneTerminalProcesses{CutoffMs: never})
		r.failJob("q", "2")
		snapshot, file := r.m.Snapshot(), new(bytes.Buffer)
		damage(snapshot.frozen)
		want(t, "the write", snapshot.Write(file), nil)
		if err := NewMachine().Restore(file); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("the error is %v, want %q", err, what)
		}
	}
}

// BenchmarkRegisterArchive measures how long a registration blocks a state of a million finished jobs.
func BenchmarkRegisterArchive(b *testing.B) {
	r := newRig(b)
	r.fill(1_000_000, func(i int, p *process) {
		// Jobs finish roughly in the order in which they were registered.
		p.log(registry.ProcessEvent{OccurredAtMs: uint64(i + i*7919%1000), Semantics: registry.EventSemantics{Terminal: &registry.EventTerminal{State: registry.StateCompleted}}})
		p.end(p.events[0])
	})
	for b.Loop() {
		(&RegisterArchive{ID: "a"}).apply(r.m.state, Command{})
		(&DropArchive{ID: "a"}).apply(r.m.state, Command{})
	}
}
