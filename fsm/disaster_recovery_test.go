package fsm

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestANewClusterBeginsWithAnOldState: the rows stay, and whatever belonged to the
// old cluster goes.
func TestANewClusterBeginsWithAnOldState(t *testing.T) {
	r := goldenState(t)
	var before, after Counts
	var p Position
	r.m.Read(func(v View) { before, p = v.Counts(), v.Position() })
	if before.HeldLeases == 0 || r.m.state.sessions.rows.Len() == 0 {
		t.Fatal("the old state has no lease or no session to lose")
	}
	first := p.Fencing + p.Revision + 1000
	r.m.Begin(Beginning{ClusterID: "new", Member: Member{"n9", "i9"}, First: first, ClockMs: p.ClockMs - 5, Version: "1.2.3"})
	want(t, "position", r.m.state.Position, Position{
		Index: 1, Term: 1, Revision: first, Fencing: first, ClockMs: p.ClockMs - 5, LeaseTimeMs: p.LeaseTimeMs, ClusterID: "new",
		Format: NewestFormat, FormatVersion: "1.2.3", LocksFromMs: p.LeaseTimeMs + lockDelayMs, Word: r.position().Word,
	})
	r.m.Read(func(v View) {
		after = v.Counts()
		want(t, "members", fmt.Sprint(v.Members()), "[{n9 i9}]")
	})
	want(t, "rows", after, Counts{Processes: before.Processes, Running: before.Running})
	want(t, "sessions", r.m.state.sessions.rows.Len(), 0)

	back := NewMachine()
	if err := back.Restore(bytes.NewReader(write(t, r.m.Snapshot()))); err != nil {
		t.Fatal(err)
	}
	want(t, "hash of the restored state", hashOfSnapshot(t, back.Snapshot()), r.hash())
}

func TestOnlyMendClockSetsTheClockBack(t *testing.T) {
	r := goldenState(t)
	mended := r.m.state.ClockMs + 1
	r.pass(100_000)
	r.must(&Tick{})
	before := r.m.state.Position
	r.must(&MendClock{ClockMs: before.ClockMs + 1_000_000})
	want(t, "a clock that is not ahead", r.m.state.ClockMs, before.ClockMs)
	r.must(&MendClock{ClockMs: mended})
	after := r.m.state.Position
	want(t, "the clock", after.ClockMs, mended)
	if after.LeaseTimeMs < before.LeaseTimeMs || after.Revision != before.Revision || after.Fencing != before.Fencing {
		t.Errorf("from %+v to %+v", before, after)
	}
}

func TestOnlyAJobWithNewKeysLooksForALostRun(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: NewestFormat})
	r.submit("mail", "unfinished restarted")
	r.failJob("continued", "busy")
	backupMs := r.position().ClockMs
	r.m.Begin(Beginning{ClusterID: "new", Member: Member{"n9", "i9"}, First: 1 << 40, ClockMs: backupMs})
	r = r.with(t, r.m)
	r.takeover(2)
	r.submit("mail", "new")
	r.continueJob("continued")
	r.continued(NextLife{ProcessID: "restarted", Restart: true})

	for id, expected := range map[string]uint64{"unfinished": 0, "continued": 0, "restarted": backupMs, "new": backupMs} {
		r.m.Read(func(v View) {
			status, _ := v.CheckFence(id, 1)
			want(t, id, status.RestoredFromMs, expected)
		})
	}
}

// The lost cluster may have completed such a job, so its failure handler would undo work that has succeeded.
func TestRecovery_AbandonsNoAtMostOnceJobDuringTheHold(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: NewestFormat})
	worker := owner("w", "1")
	worker.Liveness = registry.LeaseOwnerLiveness{Kind: registry.LivenessLocalProcess, HostID: "h", BootID: "b", PID: 7, ProcessStart: "1"}
	for _, id := range []string{"held", "released"} {
		job := work(id, "charge", registry.OwnerBound)
		job.Registration.OnFailure = "undo"
		r.must(job)
		r.must(&ClaimProcessLease{ProcessID: id, Owner: worker, TTLMs: 10_000, LeaseToken: id})
		r.must(&RecordFirstStarted{ProcessID: id, Started: registry.ProcessStarted{Owner: worker}})
	}
	r = r.recovered()
	abandons := func(expected string) {
		t.Helper()
		r.m.Read(func(v View) {
			var ids []string
			for _, record := range v.Exhausted(10) {
				ids = append(ids, record.ID)
			}
			want(t, "the jobs that the leader abandons", strings.Join(ids, " "), expected)
			_, dueMs := v.NeedsTime()
			want(t, "the leader writes at once", dueMs == 0, expected != "")
		})
	}
	abandons("")
	want(t, "the liveness by which a sweep would abandon the job", r.record("held").FirstStarted.Owner.Liveness, registry.LeaseOwnerLiveness{})
	r.must(&UpdateProcess{ProcessID: "released", LimitKeys: &registry.LimitKeys{}})
	abandons("released")
	r.liftHold()
	abandons("held released")
}

func (r *rig) liftHold() { r.must(&PauseLimit{Target: registry.LimitTarget{Key: rules.HoldKey}}) }
