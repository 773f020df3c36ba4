package decide

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// declaring is a schedule whose workers have tokens. Their specs differ in the input.
type declaring struct {
	*testing.T
	r   *Registry
	log *testLog
}

func newDeclaring(t *testing.T) *declaring {
	r, log := newTestRegistry(t)
	return &declaring{t, r, log}
}

func (d *declaring) token(ttlMs uint64) *registry.Caller {
	_, token, err := d.r.CreateToken(d.Context(), registry.TokenRequest{Name: "worker", Role: registry.RoleApp, TTLMs: ttlMs})
	if err != nil {
		d.Fatal(err)
	}
	return &registry.Caller{Name: "token/worker", Role: token.Role, TokenID: token.ID}
}

func (d *declaring) revoke(caller *registry.Caller) {
	if err := d.r.RevokeToken(d.Context(), caller.TokenID); err != nil {
		d.Fatal(err)
	}
}

func (d *declaring) declare(caller *registry.Caller, input string, ttlMs uint64) {
	d.Helper()
	spec := specOf("@every 1s")
	spec.Jobs[0].Registration.Input.Metadata = registry.JSON(input)
	ctx := registry.WithOptions(d.Context(), registry.CallOptions{Caller: caller})
	if _, err := d.r.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: *spec, Worker: "w", TTLMs: ttlMs}); err != nil {
		d.Fatal(err)
	}
}

// elect replaces the leader with one that has heard from no worker.
func (d *declaring) elect() { d.r = NewRegistry(d.log, registry.TierDurable, rand.Reader) }

// wantNext lets a second pass, and checks the input of that run's job. "" stands for no job.
func (d *declaring) wantNext(input string) registry.ScheduleRecord {
	d.Helper()
	d.log.stamp += 1000
	if _, err := d.r.RunSchedules(d.Context()); err != nil {
		d.Fatal(err)
	}
	record, err := d.r.schedule(d.Context(), registry.ScheduleKey{Name: "s", Kind: "k"})
	if err != nil {
		d.Fatal(err)
	}
	got := ""
	if last := record.Last; last != nil && last.AtMs == d.log.stamp {
		got = string(d.log.machine.Process(last.ProcessID).Input.Metadata)
	}
	if got != input {
		d.Errorf("the job has the input %q, want %q", got, input)
	}
	return record
}

func TestADeclarationEndsWithItsToken(t *testing.T) {
	const rightful, leaked, day = "1", "2", registry.MaxScheduleTTLMs
	run := func(name string, test func(d *declaring, own, other *registry.Caller)) {
		t.Run(name, func(t *testing.T) {
			d := newDeclaring(t)
			test(d, d.token(day), d.token(day))
		})
	}
	run("the rightful spec applies again", func(d *declaring, own, other *registry.Caller) {
		d.declare(own, rightful, 30_000)
		d.declare(other, leaked, day)
		d.declare(own, rightful, 30_000)
		d.wantNext(leaked)
		d.revoke(other)
		if record := d.wantNext(""); !record.Resting || record.Problem != revokedProblem {
			d.Errorf("after the revocation: %+v", record)
		}
		d.declare(own, rightful, 30_000)
		d.wantNext(rightful)
	})
	run("an expired token counts as revoked", func(d *declaring, _, _ *registry.Caller) {
		d.declare(d.token(1500), leaked, day)
		d.wantNext(leaked)
		d.wantNext("")
	})
	run("the schedule can be removed", func(d *declaring, _, other *registry.Caller) {
		d.declare(other, leaked, day)
		d.revoke(other)
		if err := d.r.RemoveSchedule(d.Context(), registry.ScheduleKey{Name: "s"}); err != nil {
			d.Error(err)
		}
	})
	run("a rotation interrupts nothing", func(d *declaring, own, old *registry.Caller) {
		d.declare(old, rightful, day)
		d.declare(own, rightful, 30_000)
		d.declare(old, rightful, day)
		d.revoke(old)
		d.wantNext(rightful)
		d.elect()
		d.wantNext(rightful)
	})
	t.Run("a new leader knows the token", func(t *testing.T) {
		d := newDeclaring(t)
		own, other := d.token(day), d.token(day)
		d.declare(own, rightful, 30_000)
		d.declare(other, leaked, day)
		d.elect()
		d.revoke(other)
		d.log.stamp += 1000 // a run is due when the spec changes
		d.declare(own, rightful, 30_000)
		d.wantNext(rightful)
		list, _ := d.r.ListProcesses(t.Context(), registry.ProcessListFilter{}, registry.PageRequest{})
		if len(list.Items) != 2 || string(list.Items[0].Input.Metadata) != rightful {
			t.Errorf("jobs: %+v", list.Items)
		}
	})
	t.Run("renewals with many tokens write nothing and are bounded", func(t *testing.T) {
		d := newDeclaring(t)
		d.declare(d.token(day), rightful, 30_000)
		for range 3 * maxTokensOfText {
			caller := d.token(day)
			written := d.log.index
			d.declare(caller, rightful, 30_000)
			if d.log.index != written {
				t.Fatal("a renewal was written")
			}
		}
		if n := len(d.r.heard.schedules[registry.ScheduleKey{Name: "s", Kind: "k"}].declarations); n != maxTokensOfText {
			t.Errorf("%d declarations are tracked", n)
		}
	})
}

// fullLog rejects every command after it has been decided.
type fullLog struct{ *testLog }

func (l fullLog) Propose(_ context.Context, decide Decision) (fsm.Result, error) {
	if _, err := decide(l.machine); err != nil {
		return fsm.Result{}, err
	}
	return fsm.Result{}, registry.Errorf(registry.CodeQuotaExceeded, registry.Fields{}, "no room")
}

func TestRejectedDeclarationsAreNotRetained(t *testing.T) {
	d := newDeclaring(t)
	d.declare(nil, "1", 30_000)
	full := Through(d.r, func(Log) Log { return fullLog{d.log} })
	for i := range 10 {
		for _, name := range []string{"s", fmt.Sprint("new-", i)} {
			spec := specOf(fmt.Sprint(i, " 3 * * *"))
			spec.Jobs[0].Registration.ID = name
			_, err := full.DeclareSchedule(t.Context(), registry.ScheduleDeclaration{Spec: *spec, Worker: "w", TTLMs: registry.MaxScheduleTTLMs})
			wantCode(t, err, registry.CodeQuotaExceeded)
		}
	}
	if all := d.r.heard.schedules; len(all) != 1 || len(all[registry.ScheduleKey{Name: "s", Kind: "k"}].declarations) != 1 {
		t.Errorf("the leader retains %+v", all)
	}
}
