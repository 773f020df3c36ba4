package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestDeliverOutbox_FullState(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const quota = 100 << 10
		c := newTestCluster(t, 1, func(config *Config) { config.Limits, config.Timing = Limits{StateBytes: quota}, Timing{} })
		leader, ctx := c.leader(), t.Context()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		delivery := registry.OutboxDelivery{Name: "shop", TTLMs: 60_000}
		acquire := func() bool {
			lease, err := leader.AcquireOutbox(ctx, registry.OutboxClaim{Name: "shop", DatabaseID: "db", Holder: "relay", TTLMs: 60_000})
			delivery.FencingToken = lease.FencingToken
			return err == nil
		}
		deliver := func(rows ...registry.OutboxRow) (outcomes []string) {
			t.Helper()
			for i := range rows {
				rows[i].ID = fmt.Sprint(i)
			}
			delivery.Sequence++
			delivery.Rows = rows
			receipts, err := leader.DeliverOutbox(ctx, delivery)
			must(nil, err)
			for _, r := range receipts {
				switch {
				case r.Delayed && r.Error != nil:
					outcomes = append(outcomes, "delayed by "+r.Error.Fields.Field)
				case r.Delayed:
					outcomes = append(outcomes, "follows")
				case r.Error != nil:
					outcomes = append(outcomes, r.Error.Code.String())
				default:
					outcomes = append(outcomes, "accepted")
				}
			}
			return outcomes
		}
		submit := func(id, kind string) registry.OutboxRow {
			job := journal.NewJob(id, kind, registry.JSON("null"))
			job.Unique = &registry.UniqueKey{Key: "one of each kind"}
			return registry.OutboxRow{Job: &job}
		}
		signal := func(id string, after ...uint64) registry.OutboxRow {
			return registry.OutboxRow{JobID: id, Signal: "paid", Value: registry.JSON("1"), After: after}
		}
		claim := func(id string) registry.ProcessLease {
			owner := registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: id}
			claims, err := leader.ClaimNext(ctx, registry.ClaimNextRequest{Owner: owner, TTLMs: 3_600_000, Limit: 1, Kinds: []string{id}})
			must(nil, err)
			return claims[0].Lease
		}

		c.eventually("the relay has its lease", acquire)
		for _, kind := range []string{"queued", "waiting", "running", "finished"} {
			deliver(submit(kind, kind), submit("merged into "+kind, kind))
		}
		claim("running")
		must(nil, leader.Park(ctx, registry.ProcessLeaseCompletion{ProcessID: "waiting", LeaseToken: claim("waiting").LeaseToken}, registry.Parking{EventTypes: []string{rules.EventSignal}}))
		must(leader.CompleteProcess(ctx, "finished", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}, new(claim("finished")).Fence()))
		deliver() // frees the receipts, so that the state stays full
		for i := 0; ; i++ {
			_, err := leader.RegisterProcess(ctx, registration(fmt.Sprint(i)))
			if errors.Is(err, registry.ErrQuotaExceeded) {
				break
			}
			must(nil, err)
		}

		if !acquire() {
			t.Fatal("a full state keeps the relay from its lease")
		}
		const delayed = "delayed by state"
		var rows []registry.OutboxRow
		var want []string
		for _, test := range []struct {
			row     registry.OutboxRow
			outcome string
		}{
			{submit("new", "new"), delayed},
			{signal("new", 0), "follows"},
			{submit("a new merge", "queued"), delayed},
			{submit("queued", "queued"), "accepted"},
			{submit("merged into queued", "queued"), "accepted"},
			{submit("queued", "another kind"), "AlreadyExists"},
			{signal("queued"), delayed},
			{signal("merged into queued"), delayed},
			{signal("merged into waiting"), "accepted"},
			{signal("running"), "accepted"},
			{signal("finished"), "Terminal"},
			{signal("unknown"), "NotFound"},
		} {
			rows, want = append(rows, test.row), append(want, test.outcome)
		}
		if got := deliver(rows...); !slices.Equal(got, want) {
			t.Errorf("outcomes\n got  %q\n want %q", got, want)
		}

		// Signals may use the headroom, and no more.
		flood := slices.Repeat([]registry.OutboxRow{signal("merged into running")}, 10)
		for deliver(flood...)[0] == "accepted" {
			if size := leader.replica.stateBytes(); size > quota*3/2 {
				t.Fatalf("signals have grown the state to %d bytes", size)
			}
		}
	})
}
