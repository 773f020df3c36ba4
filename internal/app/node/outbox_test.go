package node_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func claimOf(outbox string) registry.OutboxClaim {
	return registry.OutboxClaim{Name: outbox, DatabaseID: "db", Holder: "relay", TTLMs: 60_000}
}

// TestOutboxes_WhoMayRunARelay asks every node, because a follower must pass the token's outbox on.
func TestOutboxes_WhoMayRunARelay(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t, 3), t.Context()
	operator := s.with(t, "operator", certs.RoleOperator)
	issuer := s.dial(t, 0, operator)
	nodetest.Eventually(t, "the cluster has outboxes", func() error {
		_, err := issuer.AcquireOutbox(ctx, claimOf("shop"))
		return err
	})
	create := func(role registry.Role, outbox string) (string, error) {
		secret, token, err := issuer.CreateToken(ctx, registry.TokenRequest{Name: "relay", Role: role, Outbox: outbox, TTLMs: 600_000})
		if err == nil && token.Outbox != outbox {
			t.Errorf("the token names the outbox %q, want %q", token.Outbox, outbox)
		}
		return secret, err
	}
	withToken := func(role registry.Role, outbox string) []client.Option {
		return []client.Option{client.WithTLS(client.TLSFiles{CA: s.file("ca")}), client.WithToken(must(create(role, outbox)))}
	}
	const denied = registry.CodePermissionDenied
	for who, test := range map[string]struct {
		options []client.Option
		code    registry.Code
	}{
		"an operator's certificate":  {[]client.Option{operator}, 0},
		"an operator's token":        {withToken(registry.RoleOperator, ""), 0},
		"a submitter for the outbox": {withToken(registry.RoleSubmitter, "shop"), 0},
		"an app for the outbox":      {withToken(registry.RoleApp, "shop"), 0},
		"a submitter for another":    {withToken(registry.RoleSubmitter, "shop2"), denied},
		"a submitter for none":       {withToken(registry.RoleSubmitter, ""), denied},
		"an app for none":            {withToken(registry.RoleApp, ""), denied},
		"an app's certificate":       {[]client.Option{s.with(t, "shop", certs.RoleApp)}, denied},
	} {
		for at := range s.Nodes {
			c, what := s.dial(t, at, test.options...), fmt.Sprint(who, " at node ", at)
			_, err := c.AcquireOutbox(ctx, claimOf("shop"))
			wantCode(t, what+" acquires", err, test.code)
			lease := must(issuer.AcquireOutbox(ctx, claimOf("shop")))
			_, err = c.DeliverOutbox(ctx, registry.OutboxDelivery{Name: "shop", FencingToken: lease.FencingToken, Sequence: 1})
			wantCode(t, what+" delivers", err, test.code)
			_, err = c.NeededSteps(ctx, "shop", make([]registry.StoredStep, 1))
			wantCode(t, what+" asks for steps", err, test.code)
		}
	}
	for _, role := range []registry.Role{registry.RoleOperator, registry.RoleObserver, registry.RoleArchiver} {
		_, err := create(role, "shop")
		wantCode(t, "an outbox in a token of role "+role.String(), err, registry.CodeInvalidArgument)
	}
	_, err := create(registry.RoleSubmitter, "no name")
	wantCode(t, "an invalid name in a token", err, registry.CodeInvalidArgument)
}

// TestDeliverOutbox_LargestRequests fills requests with the rows that grow most on their way into the log.
func TestDeliverOutbox_LargestRequests(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c, ctx := mustClient(t, nodetest.Start(t, 1, withHTTP).Addrs(), patient), t.Context()
	delivery := registry.OutboxDelivery{Name: "shop", TTLMs: 60_000}
	nodetest.Eventually(t, "the cluster has outboxes", func() error {
		lease, err := c.AcquireOutbox(ctx, claimOf("shop"))
		delivery.FencingToken = lease.FencingToken
		return err
	})
	must(work.Submit(ctx, c, "mail", nil, work.ID("job"), work.Unique("key")))
	text := func(bytes int) registry.JSON { return registry.JSON(`"` + strings.Repeat("<", bytes) + `"`) }
	submit := func(id string, input registry.JSON) registry.OutboxRow {
		return registry.OutboxRow{Job: new(journal.NewJob(id, "mail", input))}
	}
	for _, test := range []struct {
		name string
		rows int
		row  func(id string) registry.OutboxRow
		code registry.Code
	}{
		{"many submits", registry.MaxOutboxRows, func(id string) registry.OutboxRow { return submit(id, text(1700)) }, 0},
		{"small submits", registry.MaxOutboxRows, func(id string) registry.OutboxRow { return submit(id, text(0)) }, 0},
		{"large submits", 2, func(id string) registry.OutboxRow { return submit(id, text(registry.MaxJSONBytes-1000)) }, 0},
		{"escaped signals", registry.MaxOutboxRows, func(string) registry.OutboxRow {
			return registry.OutboxRow{JobID: "job", Signal: strings.Repeat(`"`, registry.MaxIDBytes), Value: text(1500)}
		}, 0},
		{"rejected signals", registry.MaxOutboxRows, func(id string) registry.OutboxRow {
			return registry.OutboxRow{JobID: id + strings.Repeat("j", 480), Signal: "paid", Value: text(1400)}
		}, registry.CodeNotFound},
	} {
		delivery.Sequence++
		delivery.Rows = make([]registry.OutboxRow, test.rows)
		for i := range delivery.Rows {
			id := fmt.Sprint(delivery.Sequence, "-", i)
			delivery.Rows[i] = test.row(id)
			delivery.Rows[i].ID = id
		}
		receipts, err := c.DeliverOutbox(ctx, delivery)
		if err != nil || len(receipts) != test.rows {
			t.Errorf("%s: %d receipts, %v", test.name, len(receipts), err)
		}
		for i, r := range receipts {
			if r.RowID != delivery.Rows[i].ID || r.Delayed || (r.Error != nil) != (test.code != 0) || r.Error != nil && r.Error.Code != test.code {
				t.Fatalf("%s: receipt %d is %+v", test.name, i, r)
			}
		}
	}

	must(work.Submit(ctx, c, "mail", nil, work.ID("merged"), work.Unique("key")))
	if _, err := c.GetProcess(ctx, "merged"); err == nil || registry.AsError(err).Fields.MergedInto != "job" {
		t.Errorf("a merged ID: %+v", err)
	}
}
