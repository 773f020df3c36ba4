package fsm

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// write writes a snapshot. A node starts from none that does not pass the check.
func write(t testing.TB, s *Snapshot) []byte {
	t.Helper()
	var file bytes.Buffer
	if err := s.Write(&file); err != nil {
		t.Fatal(err)
	}
	if err := VerifySnapshot(bytes.NewReader(file.Bytes())); err != nil {
		t.Fatalf("a snapshot that was just written: %v", err)
	}
	return file.Bytes()
}

func restored(t testing.TB, file []byte) *Machine {
	t.Helper()
	m := NewMachine()
	if err := m.Restore(bytes.NewReader(file)); err != nil {
		t.Fatal(err)
	}
	if err := m.CheckConsistency(); err != nil {
		t.Fatal(err)
	}
	return m
}

// goldenState has a row of every sort in it, and an answer of every sort.
func goldenState(t testing.TB) *rig {
	r := newSessionRig(t)
	r.must(&Takeover{Proposer: "n1", Members: []Member{{"n2", "i2"}, {"n1", "i1"}}})
	for i, c := range answeredCommands() {
		c.Session = &SessionHeader{ID: sessionA, Sequence: uint64(i) + 3, Floor: 2}
		r.command(c)
	}
	r.must(&OpenSession{ID: sessionB})
	full := fullRegistration()
	full.ID = "full"
	r.must(&RegisterProcess{Registration: full, Hash: hashOf("full")})
	lease := r.must(&ClaimProcessLease{ProcessID: "full", Owner: neighbour("w", 7), TTLMs: 30_000, LeaseToken: "token"}).Lease
	r.done(r.fenced(&RecordFirstStarted{"full", registry.ProcessStarted{Owner: lease.Owner, StartedAtMs: 99}}, lease.Fence()))
	r.pass(1500)
	r.must(waking("full", `{"n": 1}`, "a"))
	r.must(waking("full", `{"n": 2}`, ""))
	end := fullEvent()
	end.ProcessID = "full"
	r.done(r.fenced(end, lease.Fence()))
	r.must(note("full", `"late"`, ""))
	for _, sequence := range []uint64{registry.MaxEventSequence, 2, 1} {
		r.must(&AckWake{"full", sequence})
	}
	r.register("released", registry.FencingRequired)
	r.must(claim("released", 5000, "gone"))
	r.must(release("released", "gone"))
	r.register("fresh", registry.FencingOptional)
	r.must(externalRef("fresh", registry.ProcessExternalRef{Backend: "b", ID: "x", Metadata: registry.JSON(`{"m": 1}`)}))
	r.must(abandonRequest("fresh", "r"))
	r.must(waitFor("fresh", "go"))
	for _, s := range []registry.SessionScope{scope("a/frame:b", ""), scope("a", "b"), scope("a", "")} {
		r.must(grantTo(s, "full", "label"))
	}
	r.must(NewGrantHandle(scope("a", "b"), "fresh", registry.ProcessHandleDescriptor{Kind: new("")}))
	r.must(fullToken("one"))
	r.must(fullToken("two"))
	r.done(r.command(Command{Caller: &Caller{Name: "certificate/ann"}, Body: &OpenSession{ID: SessionID{9}}}))
	r.done(r.command(Command{Caller: &Caller{Name: "certificate/ann"}, Body: claim("fresh", 5000, "ann's")}))
	r.must(work("delayed", "email", registry.Rerunnable))
	r.must(&ReleaseForRetry{
		ProcessID: "delayed", LeaseToken: r.claimNext(9)[1].Lease.LeaseToken, NotBefore: registry.Moment{AfterMs: 70_000}, Failure: &registry.RunFailure{Code: "c", Message: "m"},
	})
	r.must(&UpdateProcess{ProcessID: "delayed", Policy: fullPolicy()})
	r.must(work("parked", "email", registry.Rerunnable))
	r.must(&Park{"parked", r.claimNext(9)[0].Lease.LeaseToken, registry.Parking{EventTypes: []string{"go"}, AfterSequence: 3, ProcessID: "delayed"}})
	r.m.Skip(r.index + 1)
	return r
}

// golden applies the command of a golden entry, whatever comes of it. It first mends what
// apply takes on trust.
func (r *rig) golden(c Command) {
	switch body := c.Body.(type) {
	case *RecordLogs:
		body.Word = r.position().Word
	case *CreateToken:
		body.Token.ID = tokenID(body.Token.Hash)
	case *SignIn:
		body.Token.ID = tokenID(body.Token.Hash)
	case *SkipTime: // a leader skips at most 100 years
		body.MaxMs = dayMs
	}
	r.command(c)
}

// goldenLaterState has in it what later formats brought, too.
func goldenLaterState(t testing.TB) *rig {
	r := goldenState(t)
	r.must(&RaiseFormat{Format: 2, Version: "v0.2.0"})
	r.must(&RecordLogs{Logs: []MemberLog{{"n1", "i1", 1 << 40, 3<<20 + 5}}})
	r.must(&AcceptLoss{First: 1 << 50})
	for _, kind := range []string{"mail", "", "email"} {
		r.must(&SetRetention{Rule: registry.RetentionRule{Kind: kind, CompletedMs: 60_000, FailedMs: 1 << 40}})
	}
	for _, name := range []string{"nightly", "hourly"} {
		c := fullSchedule()
		c.Row.Key.Name, c.Row.Version = name, 0
		r.must(c)
	}
	// A window, a turn, a lease with keys and a pruned one.
	r.must(limitOf("customer/", registry.Limit{Starts: 5, PerMs: 60_000}))
	r.submit("limited", "limited-1 limited-2", "customer/a")
	r.granted(2, "limited")
	r.must(&PruneProcesses{Processes: []Prunable{{"limited-1", r.must(completion("limited-1", success("1"))).Process.revision}}})
	// A bulk with a process that went on, a refused one and a pending one.
	r.submit("failed", "failed-1")
	r.must(note("failed-1", "1", "key"))
	ended := r.must(completion("failed-1", fullOutput())).Process
	r.must(&StepBulk{
		ID: r.must(&StartBulk{Spec: registry.BulkSpec{Action: registry.BulkContinue}}).Bulk, Cursor: BulkCursor{Listed: true},
		Select: []BulkItem{{ProcessID: "failed-1", Life: ended.life}, {ProcessID: "failed-2", Life: 1}, {ProcessID: "failed-3", Life: 2, OtherID: "failed-1"}},
		Lives:  []NextLife{{ProcessID: "failed-1", Revision: ended.revision, Kept: []byte{1}}}, Refuse: []BulkItem{{ProcessID: "failed-2", Refusal: RefusedPruned}},
	})
	// "parked" is woken by the end of "delayed".
	r.must(completion("delayed", success("1")))
	for _, body := range broughtBy(2) {
		r.golden(Command{Body: body})
	}
	return r
}

// goldenPermitState has a budget, a permit in each state, the window of a unit rate, a step's pause, an
// outbox with a receipt of each sort, a conversation, and a queue to review.
func goldenPermitState(t testing.TB) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 4})
	cost := []registry.Amount{{Unit: "tokens", Value: 4}}
	r.must(limitOf("api", registry.Limit{
		Running: new(uint64(2)), UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{{Unit: "tokens", Amount: 100, PerMs: 60_000}}},
		PausableBy: &registry.KindList{Kinds: []string{"agent*"}},
	}))
	job := work("root", "agent", registry.Rerunnable)
	job.Registration.Budget = &registry.Budget{Amounts: []registry.Amount{{Unit: "tokens", Value: 90}}, Wait: true}
	r.must(job)
	r.must(&RaiseBudget{ProcessID: "root", Add: cost, RequestID: "raise"})
	step := func(path string, run uint64, keys ...string) registry.PermitRequest {
		return registry.PermitRequest{Path: path, Run: run, LimitKeys: keys, Estimate: cost, Once: path == "pay"}
	}
	ask := func(token string, requests ...registry.PermitRequest) *registry.Fence {
		fence := r.must(claim("root", 60_000, token)).Lease.Fence()
		r.done(r.fenced(&AcquirePermits{ProcessID: "root", Requests: requests}, fence))
		return fence
	}
	ask("first", step("pay", 1, "api"), step("crashed", 2, "api"), step("dormant", 3, "api"))
	r.must(release("root", "first"))
	fence := ask("second", step("outer", 1, "api"), step("outer/inner", 2, "api"), step("settled", 3, "api", "db"), step("held", 4, "api"), step("waiting", 5, "api"))
	entry := note("root", "1", "settled")
	entry.Effect = &StepEffect{Settlement: &Settlement{Path: "settled", Run: 3, Usage: cost, Pause: &StepPause{Key: "db", Ms: 30_000, Reason: "429"}}}
	r.done(r.fenced(entry, fence))
	lease := r.must(&AcquireOutbox{Claim: registry.OutboxClaim{Name: "shop", DatabaseID: "db", Description: "sqlite:shop.db", Holder: "relay", TTLMs: 5000}}).Outbox
	r.must(&DeliverOutbox{
		Name: "shop", FencingToken: lease.FencingToken, Sequence: 1, TTLMs: 5000,
		Backlog: registry.OutboxBacklog{Rows: 4, Delayed: 3, LagMs: 2, Rejected: 1, Problem: "timeout"},
		Rows: []OutboxRow{
			{ID: "accepted", Submit: work("mail", "mail", registry.Rerunnable)},
			{ID: "rejected", Signal: note("unknown", "1", "")},
			{ID: "delayed", Refusal: &registry.Error{Code: registry.CodeQuotaExceeded, Fields: registry.Fields{Field: "state"}}},
		},
	})
	r.addGoldenConversation()
	// Only an entry with thousands of waiters leaves a queue to the next one.
	r.m.state.lines.permits.open(queueID{Type: queueOfKey, Name: "api"})
	return r
}

// goldenWorkflowState has a workflow, whose sub-queue is in the grant history of its kind, and a
// failure handler in each state.
func goldenWorkflowState(t testing.TB) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 5})
	r.must(limitOf("kind/mail", running(1)))
	r.submit("mail", "p")
	r.must(claimBy("python", 2))
	for _, id := range []string{"due", "created", "canceled"} {
		job := work(id, "video", registry.Rerunnable)
		job.Registration.OnFailure = "mark"
		r.must(job)
		r.must(completion(id, fullOutput()))
	}
	link := registry.FailureLink{ProcessID: "created", Life: r.record("created").Life}
	r.must(&CreateFailureJobs{Jobs: []FailureJob{{Of: link, Register: *work("handler", "mark", registry.Rerunnable)}}})
	r.must(&CancelFailureHandler{ProcessID: "canceled"})
	want(t, "open handlers", r.m.state.handlers.open, 2)
	return r
}

// The golden snapshots, one for each format, of the states above.
const (
	goldenSnapshot = "snapshot"
	// goldenHash is that of format 1.
	goldenHash = "5fef500bec80a08b53ca12df9de670d62c854097b6f06ddfa9036b10625e0a32"
)

func TestTheGoldenSnapshotsRestoreForEver(t *testing.T) {
	r, later := goldenState(t), goldenLaterState(t)
	want(t, "hash of the state that the same entries make", r.hash(), goldenHash)
	m := restored(t, goldenFile(t, 1, goldenSnapshot, write(t, r.m.Snapshot())))
	want(t, "hash of the restored state", hashOfSnapshot(t, m.Snapshot()), goldenHash)
	m = restored(t, goldenFile(t, 2, goldenSnapshot, write(t, later.m.Snapshot())))
	want(t, "hash of the restored state of format 2", hashOfSnapshot(t, m.Snapshot()), later.hash())
	permits, states := goldenPermitState(t), map[permitState]bool{}
	m = restored(t, goldenFile(t, 4, goldenSnapshot, write(t, permits.m.Snapshot())))
	want(t, "hash of the restored state of format 4", hashOfSnapshot(t, m.Snapshot()), permits.hash())
	for _, w := range m.state.lines.permits.rows.Items() {
		states[w.State] = true
	}
	want(t, "states of its permits", len(states), 5)
	workflows := goldenWorkflowState(t)
	m = restored(t, goldenFile(t, 5, goldenSnapshot, write(t, workflows.m.Snapshot())))
	want(t, "hash of the restored state of format 5", hashOfSnapshot(t, m.Snapshot()), workflows.hash())
	reruns := newRig(t)
	reruns.must(&RaiseFormat{Format: 6})
	reruns.must(&StartBulk{Spec: registry.BulkSpec{Action: registry.BulkContinue, Rerun: &registry.Rerun{Names: []string{"pay *"}}}})
	reruns.must(signIn("ID token", ann, reruns.stamp))
	reruns.must(&RevokePerson{Person: bob, Block: true})
	m = restored(t, goldenFile(t, 6, goldenSnapshot, write(t, reruns.m.Snapshot())))
	want(t, "hash of the restored state of format 6", hashOfSnapshot(t, m.Snapshot()), reruns.hash())
	locks := newRig(t)
	locks.must(&RaiseFormat{Format: 7})
	locks.must(&RegisterProcess{Registration: rules.LockRegistration("order-1", ""), Temporary: true})
	locks.must(&RecordStandby{Member{"s1", "i4"}})
	m = restored(t, goldenFile(t, 7, goldenSnapshot, write(t, locks.m.Snapshot())))
	want(t, "hash of the restored state of format 7", hashOfSnapshot(t, m.Snapshot()), locks.hash())
	want(t, "its temporary locks", m.state.locks.deletions.Len(), 1)
	semaphore := newSemaphoreRig(t)
	semaphore.must(acquiring("n/slot-1", 2, "a"))
	m = restored(t, goldenFile(t, 8, goldenSnapshot, write(t, semaphore.m.Snapshot())))
	want(t, "hash of the restored state of format 8", hashOfSnapshot(t, m.Snapshot()), semaphore.hash())
	want(t, "the bound of its slot", m.state.leasedUnder("n")[0].lease.Bound, 2)
}

// A comparison of two hashes would miss a table that neither snapshot writes.
func TestGoldenSnapshots_AreWrittenAgainUnchanged(t *testing.T) {
	for format := firstFormat; format <= NewestFormat; format++ {
		text, err := os.ReadFile(fmt.Sprintf("testdata/format-%d/%s.hex", format, goldenSnapshot))
		if err != nil {
			t.Fatal(err)
		}
		file, err := hex.DecodeString(strings.ReplaceAll(string(text), "\n", ""))
		if err != nil {
			t.Fatal(err)
		}
		again := write(t, restored(t, file).Snapshot())
		if !bytes.Equal(framesOf(t, again), framesOf(t, file)) {
			t.Errorf("the snapshot of format %d has other frames after a restore", format)
		}
	}
}

// A B-tree that freeze does not copy would change while its snapshot is written.
func TestFreeze_CopiesEveryTree(t *testing.T) {
	s := newState()
	first, second := reflect.ValueOf(*s.freeze()), reflect.ValueOf(*s.freeze())
	for _, field := range reflect.VisibleFields(first.Type()) {
		if field.Type.Kind() != reflect.Interface {
			continue
		}
		if first.FieldByIndex(field.Index).Equal(second.FieldByIndex(field.Index)) {
			t.Errorf("freeze does not copy %s", field.Name)
		}
	}
}

// TestARestoredMachineAnswersAsTheOther restores into one that had another state.
// Covers G11.
func TestARestoredMachineAnswersAsTheOther(t *testing.T) {
	r, old := goldenState(t), newRig(t)
	old.register("old", registry.FencingOptional)
	if err := old.m.Restore(bytes.NewReader(write(t, r.m.Snapshot()))); err != nil {
		t.Fatal(err)
	}
	other := r.with(t, old.m)
	for _, body := range []Body{
		note("full", `{"n": 1}`, "a"), note("full", `{"n": 3}`, "a"), claim("full", 1, "x"), claim("fresh", 1, "x"), claim("released", 1, "y"),
		completion("fresh", success("1")), registration("fresh", registry.FencingOptional), registration("fresh", registry.FencingRequired),
		&RecordMember{Member{"n2", "lost"}}, started("full", "someone"), externalRef("fresh", registry.ProcessExternalRef{Backend: "b", ID: "y"}),
		&TransferHandleGrants{scope("a", "b"), scope("c", ""), []string{"fresh", "full"}}, &DeleteSessionProcessState{SessionID: "a"},
		&DeleteSessionProcessState{SessionID: "s"}, &PruneTerminalProcesses{CutoffMs: ^uint64(0)}, registration("full", registry.FencingOptional),
		&ClaimNextLease{Owner: owner("w", "1"), LeaseTokens: []string{"one", "two", "three"}}, registration("old", registry.FencingOptional),
	} {
		a, b := shown(r.do(body)), shown(other.do(body))
		if d := difference(reflect.ValueOf(a), reflect.ValueOf(b)); d != "" {
			t.Errorf("%T%s", body, d)
		}
	}
	want(t, "hash", other.hash(), r.hash())
}

// shownResult is a result with records in the place of processes.
type shownResult struct {
	Result  Result
	Records []registry.ProcessRecord
}

func shown(r Result) shownResult {
	s := shownResult{Result: r}
	if r.Process != nil {
		s.Records = append(s.Records, r.Process.Record())
		s.Result.Process = nil
	}
	for i := range r.Claims {
		s.Records = append(s.Records, r.Claims[i].Process.Record())
		r.Claims[i].Process = nil
	}
	return s
}

// Covers G5.
func TestSessionsAreInSnapshots(t *testing.T) {
	r := newSessionRig(t)
	first := r.done(r.command(in(1, 1, note("p", `{"n":1}`, ""))))
	frozen := r.m.Snapshot()
	r.done(r.command(in(2, 2, note("p", `{"n":2}`, ""))))
	other := r.with(t, restored(t, write(t, frozen)))
	again := other.done(other.command(in(1, 1, note("p", `{"n":1}`, ""))))
	if !again.Again || again.Event.Sequence != first.Event.Sequence || again.Revision != first.Revision || other.events("p") != 1 {
		t.Errorf("after a restore the repeat was answered with %+v", again)
	}
}

// TestEveryFieldOfARowComesBackFromASnapshot fills them all, whether or not a
// command could.
func TestEveryFieldOfARowComesBackFromASnapshot(t *testing.T) {
	s := newState()
	fill(&s.Position)
	s.Format = NewestFormat
	var node member
	fill(&node)
	s.members.Set(node.NodeID, node)
	var takeover TakeoverRow
	fill(&takeover)
	s.takeovers, s.Word = []TakeoverRow{takeover}, takeover.Word
	for _, id := range []string{"ended", "running"} {
		var filled row
		fill(&filled)
		filled.Record.ID, filled.Record.Status, filled.Record.RegistrationHash = id, registry.ProcessStatus{State: registry.StateRunning}, strings.Repeat("07", 32)
		filled.Record.EndedAtMs, filled.Record.LargeResult = 0, nil
		shared := new(budget)
		fill(shared)
		shared.ID = filled.Budgets[0]
		filled.Budgets = filled.Budgets[:1]
		s.budgets.rows.Set(shared.ID, shared)
		p, err := s.newProcess(&filled, s.share)
		if err != nil {
			t.Fatal(err)
		}
		if d := difference(reflect.ValueOf(filled), reflect.ValueOf(p.row())); d != "" {
			t.Errorf("a process forgot%s", d)
		}
		for f, v := range reflect.ValueOf(*p).Fields() {
			if v.IsZero() && rebuilt["process."+f.Name] == "" {
				t.Errorf("process.%s is not made from the row: say in rebuilt how it comes back", f.Name)
			}
		}
		p.past.last, _ = s.newProcess(&filled, s.share)
		p.ack(3)
		for sequence := range uint64(2) {
			e := new(event)
			fill(e)
			e.ProcessID, e.Sequence, e.ReplayKey = id, sequence+1, fmt.Sprint(sequence)
			e.Semantics.Terminal.State = registry.StateFailed
			p.append(e)
		}
		if id == "ended" {
			p.end(p.events[1])
		}
		s.put(nil, p)
		g := new(grant)
		fill(g)
		g.ProcessID = id
		s.grants.put(g)
		w := new(permit)
		fillFormat(reflect.ValueOf(w).Elem(), NewestFormat, 0)
		w.ProcessID, w.Ticket, w.State, w.Budgets = id, s.LastTicket-uint64(len(id)), permitWaiting, filled.Budgets
		w.Lenders, w.Queue.Type, w.Queue.Name = make([]uint64, len(w.LimitKeys)), queueOfKey, w.LimitKeys[0]
		s.lines.putPermit(nil, w)
	}
	var rule registry.RetentionRule
	fill(&rule)
	s.retention = []registry.RetentionRule{rule}
	var schedule Schedule
	fill(&schedule)
	s.schedules.put(&schedule)
	var box outbox
	fill(&box)
	s.outboxes.put(box)
	row, kept := new(session), new(answer)
	fill(row)
	fill(kept)
	row.keep(row.Floor+1, appendMsgpack(nil, kept), 0)
	s.sessions.put(row)

	back := NewMachine()
	if err := back.Restore(bytes.NewReader(write(t, &Snapshot{frozen: s.freeze()}))); err != nil {
		t.Fatal(err)
	}
	same := func(what string, a, b any) {
		t.Helper()
		if d := difference(reflect.ValueOf(a), reflect.ValueOf(b)); d != "" {
			t.Errorf("%s%s", what, d)
		}
	}
	same("position", s.Position, back.state.Position)
	same("members", s.members.Values(), back.state.members.Values())
	same("takeovers", s.takeovers, back.state.takeovers)
	same("retention", s.retention, back.state.retention)
	same("outboxes", s.outboxes.rows.Values(), back.state.outboxes.rows.Values())
	same("schedules", s.schedules.rows.Values(), back.state.schedules.rows.Values())
	s.processes.Scan(func(id string, a *process) bool {
		b, _ := back.state.processes.Get(id)
		same(id, a.row(), b.row())
		same("earlier life", a.earlier().row(), b.earlier().row())
		same("events", a.events, b.events)
		same("acks", a.acks.Keys(), b.acks.Keys())
		same("terminal", a.terminal, b.terminal)
		return true
	})
	same("grants", s.grants.byScope.Items(), back.state.grants.byScope.Items())
	same("budgets", s.budgets.rows.Values(), back.state.budgets.rows.Values())
	same("permits", s.lines.permits.rows.Items(), back.state.lines.permits.rows.Items())
	same("queues to review", s.lines.permits.opened.Items(), back.state.lines.permits.opened.Items())
	other, _ := back.state.sessions.rows.Get(string(row.ID[:]))
	same("session", *row, *other)
	same("answers", row.answers, other.answers)
	again := new(answer)
	if err := decodeMsgpack(other.answers[0].Answer, again); err != nil {
		t.Fatal(err)
	}
	same("answer", kept, again)
}

// brokenWriter fails after so many bytes.
type brokenWriter struct{ left int }

func (w *brokenWriter) Write(p []byte) (int, error) {
	w.left -= len(p)
	if w.left < 0 {
		return 0, io.ErrShortWrite
	}
	return len(p), nil
}

func TestASnapshotThatCannotBeWrittenIsAnError(t *testing.T) {
	r := goldenState(t)
	for left, size := 0, len(write(t, r.m.Snapshot())); left < size; left += 29 {
		if err := r.m.Snapshot().Write(&brokenWriter{left}); err == nil {
			t.Fatalf("no error with %d bytes of room", left)
		}
	}
}
