package fsm

import (
	"crypto/sha256"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

const dayMs = 24 * 3_600_000

// skip returns how much time a command has skipped, and moves the rig's stamps along as a leader would.
func (r *rig) skip(c SkipTime) (ms uint64) {
	r.Helper()
	ms = r.must(&c).ClockMs - r.stamp
	r.pass(ms)
	return ms
}

func (r *rig) outlook() (outlook Outlook) {
	r.m.Read(func(v View) { outlook = v.Outlook() })
	return outlook
}

func TestSkipTime_WaitsForJobsAndStopsAtTheirTimers(t *testing.T) {
	r := newLimitRig(t)
	toNextTimer := func() uint64 {
		return r.skip(SkipTime{UntilMs: r.outlook().NextMs, MaxMs: 9 * dayMs, Revision: r.position().Revision})
	}
	wantBusy := func(state string) {
		t.Helper()
		if busy, ms := r.outlook().Busy, toNextTimer(); busy != "a" || ms != 0 {
			t.Fatalf("%s: %q is busy, and %d ms were skipped", state, busy, ms)
		}
	}
	r.submit("order", "a")
	wantBusy("ready")
	lease := r.claimNext(1)[0].Lease
	wantBusy("running")
	stale := r.position().Revision
	r.must(&Park{ProcessID: "a", LeaseToken: lease.LeaseToken, Parking: registry.Parking{Until: registry.Moment{AfterMs: dayMs}, Provisional: true}})
	wantBusy("provisionally suspended")

	r.must(&UpdateProcess{ProcessID: "a", Suspension: &registry.SuspensionUpdate{FencingToken: lease.FencingToken}})
	if ms := r.skip(SkipTime{MaxMs: dayMs, Revision: stale}); ms != 0 {
		t.Fatalf("%d ms were skipped from an outdated state", ms)
	}
	if ms := toNextTimer(); ms != dayMs {
		t.Fatalf("%d ms were skipped, want a day", ms)
	}
	if ms := r.skip(SkipTime{MaxMs: dayMs, Revision: r.position().Revision}); ms != 0 {
		t.Fatalf("%d ms were skipped by the entry that woke the job", ms)
	}
	wantBusy("woken")
}

func TestSkipTime_MovesWhatLivesInRealTime(t *testing.T) {
	r := newLimitRig(t)
	job := work("a", "order", registry.Rerunnable)
	job.Registration.Policy.AttemptMs = 20_000
	r.must(job)
	lease := r.claimNext(1)[0].Lease
	r.must(&OpenSession{ID: SessionID{1}})
	r.must(NewCreateToken("secret", registry.Token{Name: "app", Role: registry.RoleApp}, 60_000))
	r.must(&CreateStreamToken{ProcessID: "a", Stream: "log", Hash: sha256.Sum256([]byte("secret")), TTLMs: 60_000})

	before := r.position()
	r.skip(SkipTime{MaxMs: dayMs, Force: true})
	r.tick(0)
	if after := r.position(); after.ClockMs != before.ClockMs+dayMs || after.LeaseTimeMs != before.LeaseTimeMs+dayMs {
		t.Errorf("the clocks went from %+v to %+v", before, after)
	}
	if moved := r.lease("a"); moved.ExpiresAtMs != lease.ExpiresAtMs+dayMs {
		t.Errorf("the lease expires at %d, want a day after %d", moved.ExpiresAtMs, lease.ExpiresAtMs)
	}
	r.must(&RenewProcessLease{ProcessID: "a", OwnerID: "w", IncarnationID: "1", LeaseToken: lease.LeaseToken, FencingToken: lease.FencingToken, TTLMs: 10_000})
	r.m.Read(func(v View) {
		_, hasSession := v.state.liveSession(SessionID{1})
		streamLife := v.state.streams.of("a")[0].tokenLife("secret", v.state.ClockMs)
		if token := v.TokenOf("secret", 0); !hasSession || token == nil || streamLife == 0 {
			t.Errorf("session %v, token %v, stream token for generation %d", hasSession, token, streamLife)
		}
	})
	if got, want := r.replica().hash(), r.hash(); got != want {
		t.Errorf("a restored replica has the hash %s, want %s", got, want)
	}
}
