package work

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestOrphanSweep is A22, row by row: what a sweep does for a process, by its
// disposition, by who began it, by who holds its lease, and by whether somebody
// asked to abandon it.
func TestOrphanSweep(t *testing.T) {
	const none, dead, alive, lapsed = "", "dead", "alive", "lapsed"
	type does struct {
		// claims tells that a lease is granted, whatever comes of it.
		claims bool
		// ready tells that claim-next hands the process out afterwards.
		ready  bool
		writer registry.AbandonWriter
		owner  string
	}
	var (
		leaves     = does{}
		handsOut   = does{ready: true}
		frees      = does{claims: true, ready: true}
		reconciles = func(owner string) does {
			return does{claims: true, writer: registry.WriterReconciledRequest, owner: owner}
		}
		ended  = does{writer: registry.WriterReconciledRequest}
		buries = does{claims: true, writer: registry.WriterSweep, owner: dead}
	)
	for _, test := range []struct {
		disposition     registry.RecoveryDisposition
		started, holder string
		asked           bool
		does            does
	}{
		// A request to abandon what nobody runs ends it in the registry, before any
		// sweep.
		{registry.Rerunnable, none, none, true, ended},
		{registry.Rerunnable, none, lapsed, true, ended},
		{registry.Rerunnable, alive, none, true, ended},
		{registry.OwnerBound, none, none, true, ended},
		// Else the request comes first, whatever the disposition.
		{registry.Rerunnable, alive, dead, true, reconciles(alive)},
		{registry.Rerunnable, dead, alive, true, leaves},
		{registry.OwnerBound, none, dead, true, reconciles(none)},
		{registry.OwnerBound, alive, none, true, reconciles(alive)},
		{registry.OwnerBound, dead, none, true, reconciles(dead)},
		{registry.OwnerBound, dead, alive, true, leaves},
		{registry.ExternallyOwned, none, none, true, reconciles(none)},
		{registry.ExternallyOwned, none, dead, true, reconciles(none)},
		{registry.ExternallyOwned, none, alive, true, leaves},
		// Else externally owned work is nobody's here.
		{registry.ExternallyOwned, none, none, false, leaves},
		{registry.ExternallyOwned, none, dead, false, leaves},
		{registry.ExternallyOwned, dead, none, false, leaves},
		// What may be run is freed from the dead; the rest is for claim-next.
		{registry.Rerunnable, none, none, false, handsOut},
		{registry.Rerunnable, none, lapsed, false, handsOut},
		{registry.Rerunnable, none, dead, false, frees},
		{registry.Rerunnable, none, alive, false, leaves},
		{registry.Rerunnable, dead, none, false, handsOut},
		{registry.Rerunnable, alive, dead, false, frees},
		{registry.OwnerBound, none, none, false, handsOut},
		{registry.OwnerBound, none, dead, false, frees},
		{registry.OwnerBound, none, alive, false, leaves},
		// What only one could go on with ends with that one's death, whoever held
		// the lease last, and with nothing else.
		{registry.OwnerBound, dead, none, false, buries},
		{registry.OwnerBound, dead, lapsed, false, buries},
		{registry.OwnerBound, dead, dead, false, buries},
		{registry.OwnerBound, dead, alive, false, leaves},
		{registry.OwnerBound, alive, none, false, leaves},
		{registry.OwnerBound, alive, lapsed, false, leaves},
		{registry.OwnerBound, alive, dead, false, leaves},
		{registry.OwnerBound, alive, alive, false, leaves},
	} {
		name := fmt.Sprintf("%s begun by %q held by %q asked %v", test.disposition, test.started, test.holder, test.asked)
		t.Run(name, func(t *testing.T) {
			b := newWorkbench(t)
			b.register("p", test.disposition)
			if test.started != none {
				b.startAs(test.started, "p")
			}
			if test.holder != none {
				b.holdAs(test.holder, "p")
			}
			if test.holder == lapsed {
				b.pass(61 * time.Second)
			}
			if test.asked {
				b.askToAbandon("p")
			}
			before, held := b.lastToken("p"), b.lease("p")
			// The worker has no handler of this kind: that is for running only.
			b.sweep(b.worker(map[string]handler{"other": answer(nil, nil)}))

			if asked, claimed := b.asked.Load() > 0, b.lastToken("p") != before; claimed != test.does.claims || asked != claimed {
				t.Errorf("a claim was asked for: %v, and granted: %v, want %v", asked, claimed, test.does.claims)
			}
			if test.does.claims && b.lease("p") != nil {
				t.Errorf("its lease was kept: %+v", b.lease("p"))
			}
			if after := b.lease("p"); !test.does.claims && (after == nil) != (held == nil) {
				t.Errorf("its lease was %+v and is %+v", held, after)
			}
			if test.does.writer != 0 {
				b.mustBeAbandoned("p", test.does.writer, test.does.owner)
			} else {
				b.mustEnd("p", registry.StateRunning, "")
			}
			claims, err := b.Registry.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: client.LocalOwner("next"), TTLMs: 1000, Limit: 1})
			if err != nil || (len(claims) == 1) != test.does.ready {
				t.Errorf("claim-next hands out %d, %v; ready should be %v", len(claims), err, test.does.ready)
			}
		})
	}
}

// TestOrphanSweep_DecidesAgainUnderItsLease: what was read before may be old.
func TestOrphanSweep_DecidesAgainUnderItsLease(t *testing.T) {
	for _, test := range []struct {
		name    string
		between func(*workbench)
		check   func(*workbench)
	}{
		{"a request that came in between is reconciled", func(b *workbench) { b.askToAbandon("p") },
			func(b *workbench) { b.mustBeAbandoned("p", registry.WriterReconciledRequest, "dead") }},
		{"a process that ended in between is left", func(b *workbench) {
			lease := b.holdAs("dead", "p")
			if _, err := b.Registry.CompleteProcess(b.t.Context(), "p", success(1), lease.Fence()); err != nil {
				b.t.Fatal(err)
			}
			if err := b.CompleteProcessLease(b.t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: lease.LeaseToken}); err != nil {
				b.t.Fatal(err)
			}
		}, func(b *workbench) { b.mustEnd("p", registry.StateCompleted, "") }},
		{"a process that was pruned and registered anew in between is left", func(b *workbench) {
			lease := b.holdAs("dead", "p")
			if _, err := b.Registry.CompleteProcess(b.t.Context(), "p", success(1), lease.Fence()); err != nil {
				b.t.Fatal(err)
			}
			b.wall.pass(time.Hour)
			if _, err := b.PruneTerminalProcesses(b.t.Context(), uint64(b.wall.read().Milliseconds())); err != nil {
				b.t.Fatal(err)
			}
			b.register("p", registry.OwnerBound)
		}, func(b *workbench) { b.mustEnd("p", registry.StateRunning, "") }},
	} {
		t.Run(test.name, func(t *testing.T) {
			b := newWorkbench(t)
			b.register("p", registry.OwnerBound)
			b.startAs("dead", "p")
			w := b.worker(map[string]handler{"email": answer(nil, nil)})
			listed := b.get("p")
			test.between(b)
			if _, err := w.sweeper.sweepJob(t.Context(), listed, client.LocalOwner("me")); err != nil {
				t.Fatal(err)
			}
			test.check(b)
			if lease := b.lease("p"); lease != nil {
				t.Errorf("its lease was kept: %+v", lease)
			}
		})
	}
}

// TestOrphanSweep_IsBoundedAndResumes: rows that could not be looked at in one sweep are
// in the next.
func TestOrphanSweep_IsBoundedAndResumes(t *testing.T) {
	b := newWorkbench(t)
	const rows = maxSweptLeases + registry.DefaultPageSize + 1
	for i := range rows {
		b.register(fmt.Sprintf("p%04d", i), registry.Rerunnable)
	}
	last := fmt.Sprintf("p%04d", rows-1)
	b.holdAs("dead", last)
	w := b.worker(map[string]handler{"email": answer(nil, nil)})
	b.sweep(w)
	if b.lease(last) == nil {
		t.Errorf("a sweep read more than %d leases", maxSweptLeases)
	}
	b.sweep(w)
	b.sweep(w)
	if b.lease(last) != nil {
		t.Error("the last row was never looked at")
	}
}
