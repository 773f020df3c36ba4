package fsm

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// newTreeRig has the job "root". Like the children that child makes, it is of the kind "job".
func newTreeRig(t *testing.T) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 3})
	r.submit("job", "root")
	return r
}

func child(id, parent string) *RegisterProcess {
	body := work(id, "job", registry.Rerunnable)
	body.Registration.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent}
	body.Registration.Parent = new(registry.ParentLink)
	return body
}

// cancellation is a cancel request as the leader decides it.
func cancellation(id string, forced bool) *AppendEvent {
	hash := hashOf("cancel")
	key := "process:" + id + ":cancel_requested:" + hex.EncodeToString(hash[:])
	if forced {
		key += ":forced"
	}
	return &AppendEvent{
		ProcessID: id, EventType: registry.EventCancelRequested, Payload: registry.JSON(`{}`), PayloadHash: hash, Replay: &registry.Replay{Key: key},
		End: &completion(id, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}).Ending, Force: forced,
	}
}

// waitForAll suspends a process that is leased under the token "t".
func waitForAll(id string, children ...string) *Park {
	return &Park{id, "t", registry.Parking{Children: []registry.ChildWait{{ProcessIDs: children}}}}
}

func (r *rig) record(id string) (record *registry.ProcessRecord) {
	r.m.Read(func(v View) { record = v.Process(id) })
	return record
}

// each applies a command for each ID, all in one entry.
func (r *rig) each(ids []string, body func(id string) Body) {
	r.Helper()
	var commands []Command
	for _, id := range ids {
		commands = append(commands, Command{Body: body(id)})
	}
	for _, result := range r.entry(r.term, r.term, commands...).Results {
		r.done(result)
	}
}

// spawn gives "root" children, and returns their IDs in ascending order.
func (r *rig) spawn(count int) (ids []string) {
	for i := range count {
		ids = append(ids, rowID(i))
	}
	for some := range slices.Chunk(ids, 1000) {
		r.each(some, func(id string) Body { return child(id, "root") })
	}
	return ids
}

// cancelChildren applies the leader's next entry of up to limit cancel requests.
func (r *rig) cancelChildren(limit int) EntryResult {
	r.Helper()
	body := new(CancelChildren)
	r.m.Read(func(v View) {
		for _, c := range v.ChildrenToCancel(limit) {
			body.Requests = append(body.Requests, *cancellation(c.ProcessID, c.Forced))
		}
	})
	return r.entry(r.term, r.term, Command{Body: body})
}

func (r *rig) needsUpkeep() (needed bool) {
	r.m.Read(func(v View) { _, dueMs := v.NeedsTime(); needed = dueMs == 0 })
	return needed
}

// TestAWideTreeIsCanceledAndDeletedInBoundedEntries restores a snapshot in the middle of both.
func TestAWideTreeIsCanceledAndDeletedInBoundedEntries(t *testing.T) {
	slowtest.Mark(t)
	const children, atOnce = 10_000, 1000
	r := newTreeRig(t)
	r.spawn(children)
	want(t, "changes of the request", len(r.entry(1, 1, Command{Body: cancellation("root", false)}).Changes), 2)
	for i := range children / atOnce {
		if i == 3 {
			r = r.replica()
		}
		want(t, "granted", r.granted(1), "")
		want(t, "upkeep is needed", r.needsUpkeep(), true)
		want(t, "changes of an entry", len(r.cancelChildren(atOnce).Changes), 2*atOnce)
	}
	want(t, "descendants", *r.record("root").Descendants, registry.TreeCounts{Cancelled: children})
	want(t, "upkeep is needed after the cancellation", r.needsUpkeep(), false)

	step := r.prune(never)
	if step.Processes != maxPrunedProcesses || !step.More || r.record("root") != nil {
		t.Fatalf("the first step is %+v, and must include the root", step)
	}
	r = r.replica()
	r.submit("job", "root") // a new process, which does not adopt the rest
	want(t, "descendants of the new root", r.record("root").Descendants, nil)
	for range children / maxPrunedProcesses {
		want(t, "upkeep is needed", r.needsUpkeep(), true)
		step.Processes += r.must(&PruneProcesses{}).Pruned.Processes
	}
	want(t, "deleted", step.Processes, children+1)
	want(t, "upkeep is needed after the deletion", r.needsUpkeep(), false)
}

func TestAParentOfManyWakesOnce(t *testing.T) {
	slowtest.Mark(t)
	r := newTreeRig(t)
	r.granted(1)
	ids := r.spawn(10_000)
	r.must(waitForAll("root", ids...))
	last := ids[len(ids)/2]
	slices.Reverse(ids[:len(ids)/4])
	for some := range slices.Chunk(slices.DeleteFunc(ids, func(id string) bool { return id == last }), 2000) {
		r = r.replica()
		r.each(some, func(id string) Body { return completion(id, success("1")) })
	}
	want(t, "the first awaited child", r.record("root").Runs.Parked.Children[0].ProcessIDs[0], last)
	r.must(completion(last, success("1")))
	want(t, "granted", r.granted(2), "root")
}

func TestAWaitForADeletedChildIgnoresTheNextUserOfItsID(t *testing.T) {
	r := newTreeRig(t)
	r.granted(1)
	detached := child("b", "root")
	detached.Registration.Parent.Detached = true
	r.must(child("a", "root"))
	r.must(detached)
	r.must(waitForAll("root", "a", "b"))
	r.must(completion("b", success("1")))
	r.prune(never)
	r.submit("other", "b")
	r.must(completion("a", success("1")))
	want(t, "granted", r.granted(1, "job"), "root")
}

// Without the event, a worker would never learn of the request, and could suspend the child for good.
func TestAChildWithoutRoomForTheRequestFinishesAtOnce(t *testing.T) {
	for name, fill := range map[string]func(r *rig){
		"the log is full": func(r *rig) {
			old, _ := r.m.state.processes.Get("child")
			p := *old
			p.log(make([]registry.ProcessEvent, registry.MaxEventsPerProcess)...)
			r.m.state.put(old, &p)
		},
		"the replay key is taken": func(r *rig) { r.must(note("child", "1", cancellation("child", false).Replay.Key)) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTreeRig(t)
			r.must(child("child", "root"))
			r.granted(2)
			fill(r)
			revision := r.must(completion("root", success("1"))).Revision
			want(t, "revision", r.cancelChildren(1).Revision, revision+1)
			want(t, "state", r.record("child").Status.State, registry.StateCancelled)
			want(t, "upkeep is needed", r.needsUpkeep(), false)
		})
	}
}

func TestTheDeepestTreeIsCountedAndCanceled(t *testing.T) {
	r := newTreeRig(t)
	leaf := "root"
	for depth := range registry.MaxTreeDepth {
		body := child(rowID(depth), leaf)
		if depth == registry.MaxTreeDepth-1 {
			body.Registration.Identity.Kind = "leaf"
		}
		leaf = r.must(body).Process.id
	}
	if refusal := r.refused(r.do(child("too deep", leaf)), registry.CodeTooLarge); !strings.Contains(refusal.Message, "detach") {
		t.Errorf("the error has no remedy: %v", refusal)
	}
	want(t, "running", r.replica().record("root").Descendants.Running, registry.MaxTreeDepth)
	r.must(cancellation("root", false))
	for range registry.MaxTreeDepth {
		want(t, "granted", r.granted(1, "leaf"), "")
		r.cancelChildren(9)
	}
	want(t, "descendants", *r.record("root").Descendants, registry.TreeCounts{Cancelled: registry.MaxTreeDepth})
}

// A long-polling claim looks again only if an entry names its kind.
func TestClaimsThatWaitedForACancellationAreWoken(t *testing.T) {
	for name, body := range map[string]Body{
		"the leader cancels the child": &CancelChildren{Requests: []AppendEvent{*cancellation("child", false)}},
		"the child finishes first":     completion("child", success("1")),
	} {
		t.Run(name, func(t *testing.T) {
			r := newTreeRig(t)
			r.must(child("child", "root"))
			r.submit("job", "next")
			r.must(completion("root", success("1")))
			want(t, "granted before", r.granted(1), "")
			want(t, "woken", slices.Contains(r.entry(1, 1, Command{Body: body}).Ready, "job"), true)
			want(t, "granted after", r.granted(1), "next")
		})
	}
}

func TestABatchThatRollsBackLeavesTheTreeAlone(t *testing.T) {
	r := newTreeRig(t)
	r.granted(1)
	r.must(child("a", "root"))
	r.must(waitForAll("root", "a"))
	before := r.hashOfRows()
	var commands []Command
	for _, body := range []Body{child("b", "a"), completion("a", success("1")), cancellation("root", true), child("c", "root")} {
		commands = append(commands, Command{Body: body})
	}
	want(t, "operation", r.refused(r.do(batchOf(commands...)), registry.CodeBatchRefused).Fields.OperationCode, "Terminal")
	want(t, "hash", r.hashOfRows(), before)
	want(t, "upkeep is needed", r.needsUpkeep(), false)
}

// The leader would decide again without end if apply did not accept its reason.
func TestAContinueIsBusyWhileChildrenAreBeingCanceled(t *testing.T) {
	r := newTreeRig(t)
	r.must(child("child", "root"))
	r.must(claim("child", 60_000, "t"))
	lives := []NextLife{{ProcessID: "root", Revision: r.must(cancellation("root", false)).Process.revision}}
	busy := &ContinueProcesses{Lives: lives, Refusal: &registry.Error{Code: registry.CodeBusy, Fields: registry.Fields{Detail: "busy"}}}
	for range 2 {
		r.refused(r.do(busy), registry.CodeBusy)
		want(t, "a continue is decided again", r.do(&ContinueProcesses{Lives: lives}).LifeMismatch, true)
		r.cancelChildren(1)
	}
	r.must(completion("child", success("1")))
	want(t, "an outdated error is decided again", r.do(busy).LifeMismatch, true)
	r.must(&ContinueProcesses{Lives: lives})
}

func TestAPlanThatNeedsTheParentIsOutdatedByItsEnd(t *testing.T) {
	r := newTreeRig(t)
	r.must(child("child", "root"))
	plan := func() Body {
		revision := r.must(completion("child", fullOutput())).Process.revision
		return &ContinueProcesses{Lives: []NextLife{{ProcessID: "child", Revision: revision, NeedsParent: true}}}
	}
	r.must(plan())
	late := plan()
	r.must(completion("root", fullOutput()))
	want(t, "decided again", r.do(late).LifeMismatch, true)
}

func TestJobsOutsideTreesPayNextToNothingForThem(t *testing.T) {
	if size := unsafe.Sizeof(process{}); size > 288 {
		t.Errorf("a process takes %d bytes, which the allocator rounds up to a larger size class", size)
	}
	r := newTreeRig(t)
	r.granted(1)
	p := r.must(completion("root", success("1"))).Process
	if p.details != &noDetails || p.stop != nil || r.m.state.trees.memory() > 0 {
		t.Errorf("a plain job has details %+v, the times %+v, and %d bytes in the indexes", p.details, p.stop, r.m.state.trees.memory())
	}
}
