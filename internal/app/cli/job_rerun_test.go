package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// retryingWorkflow submits a workflow whose first attempt gets these inputs, and then fails with its own error.
func (d *desk) retryingWorkflow(id string, inputs ...journal.Entry) {
	d.t.Helper()
	d.job(id)
	claims, err := d.ClaimNext(d.t.Context(), registry.ClaimNextRequest{
		Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 60_000, Limit: 1, Start: true,
		Kinds: []string{"order"}, Workflows: []registry.WorkflowHandler{{Kind: "order", Language: "python", Version: 1}},
	})
	if err != nil {
		d.t.Fatal(err)
	}
	for i, input := range inputs {
		write := journal.WorkflowFields{Write: uint64(i + 1), Inputs: []journal.Path{input.Path}}
		d.record(id, input, journal.Entry{Kind: journal.KindTurns, FencingToken: 1, WorkflowFields: write})
	}
	retry := registry.Retry{Failure: &registry.RunFailure{Code: "handler_failed"}}
	if err := d.ReleaseForRetry(d.t.Context(), registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: claims[0].Lease.LeaseToken}, retry); err != nil {
		d.t.Fatal(err)
	}
}

func TestJobContinue_Rerun(t *testing.T) {
	d := newDesk(t)
	d.retryingWorkflow("p", result("pay0", "1"), failedStep("pay1"), failedStep("mail"), result("pay2", "1"), result("sum,report", "1"))
	d.sees("job get p", "recorded failures pay1, mail", "job cancel --force --wait p", "job continue --rerun NAME p")
	for _, step := range [][2]string{
		{"job cancel --force --wait p", `p is canceled`},
		{"job continue p --dry-run", `discards nothing keeps 3 calls, and 2 failures: pay1, mail .* note: Nothing is discarded.*--rerun`},
		{"job restart p --dry-run", `discards 5 calls \(2 failed, 3 succeeded\).* a new idempotency key`},
		{"job continue p --rerun=", `^holdfast: .*rerun`},
		{"job continue p --rerun *", `matches every failure`},
		{"job continue p --rerun pya1", `has no failure that matches`},
		{"job continue p --rerun pay*", `has called .*"pay2".* job restart p.* --force`},
		{"job continue p --rerun pay* --output json", `"field":"force"`},
		{"job continue p --rerun pay* --force --dry-run --output json", `"discarded_names":\["pay1"\]`},
	} {
		d.shows(t, step[0], step[1])
	}
	got := d.run("job", "continue", "--rerun", "pay*", "--rerun", "sum,report", "--force", "p")
	const plan = "discards 2 calls (1 failed, 1 succeeded): pay1, sum,report\nkeeps 2 calls, and 1 failure: mail\nkeeps the idempotency keys\n"
	if got.code != 0 || !strings.HasPrefix(got.stdout, "id ") || !strings.Contains(got.stderr, plan) {
		t.Errorf("the repair: %+v", got)
	}
	if history := d.sees("job history p", "result pay2", "failure mail"); strings.Contains(history, "pay1") || strings.Contains(history, "report") {
		t.Errorf("the named calls are still recorded:\n%s", history)
	}
}

func TestJobContinue_RerunInBulk(t *testing.T) {
	d := newDesk(t)
	for id, step := range map[string]journal.Path{"p": "pay1", "q": "mail"} {
		d.retryingWorkflow(id, failedStep(step), result("refund", "1"))
		d.must("job", "cancel", "--force", id)
	}
	d.sees("job continue --status cancelled --rerun pay* --dry-run", "0 of 2 continued", "1 rejected (needs_from)")
	d.sees("job continue --status cancelled --rerun pay* --force --dry-run", "1 of 2 continued, 1 rejected (no_such_step)")
	d.sees("job continue --status cancelled --rerun pay* --force", "bulk operation 1")
	d.shows(t, "bulk show 1 --wait", `^1 of 2 continued`)
	if history := d.sees("job history p"); strings.Contains(history, "pay1") {
		t.Errorf("the failure is still recorded:\n%s", history)
	}
}

// otherPlan replaces the plan and the error of each preview.
type otherPlan struct {
	remote.Server
	plan *registry.ContinuePlan
	err  error
}

func (o otherPlan) PreviewContinue(ctx context.Context, id string, how registry.Continuation) (registry.ContinuePreview, error) {
	preview, _ := o.Server.PreviewContinue(ctx, id, how)
	preview.Plan = o.plan
	return preview, o.err
}

func TestJobContinue_Plan(t *testing.T) {
	d := newDesk(t)
	d.job("p")
	for i := range 150 {
		d.record("p", result(journal.Path(fmt.Sprint("read ", i)), "1"))
	}
	d.failAtSteps("p")
	d.shows(t, "job continue p --dry-run", `keeps 150 calls, and 0 failures keeps the idempotency keys$`)
	d.sees("job restart p --dry-run", "discards 150 calls (0 failed, 150 succeeded)", "read 99 and 50 more")

	questions := []registry.ReopenedQuestion{{Name: "refund\x1b", Approvers: []string{"ada", "bob"}}, {Name: "ship"}}
	d.server = otherPlan{Server: d, plan: &registry.ContinuePlan{Discarded: 2, Reopened: 2, Questions: questions}}
	d.sees("job continue p --dry-run", "(0 failed, 0 succeeded, 2 open)", "reopens 2 questions: refund (approvers: ada, bob), ship (approvers: not restricted)")

	d.sees("job continue p --dry-run", "read 99 and perhaps more")

	d.server = otherPlan{Server: d, err: errors.New("too slow")}
	d.shows(t, "job continue p", `^id p .* cannot show the plan of this repair: too slow$`)
}
