package decide

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var shopClaim = registry.OutboxClaim{Name: "shop", DatabaseID: "db", Holder: "relay", TTLMs: 10_000}

// testRelay holds the lease of the outbox "shop".
type testRelay struct {
	family
	ctx  context.Context
	last registry.OutboxDelivery
}

func newTestRelay(t *testing.T) *testRelay {
	r := &testRelay{family: newFamily(t), ctx: t.Context()}
	lease, err := r.AcquireOutbox(r.ctx, shopClaim)
	r.must(nil, err)
	r.last = registry.OutboxDelivery{Name: shopClaim.Name, FencingToken: lease.FencingToken, TTLMs: shopClaim.TTLMs}
	return r
}

// useToken makes the following calls with a submitter's token.
func (r *testRelay) useToken(outbox string, kinds ...string) {
	_, token, err := r.CreateToken(r.Context(), registry.TokenRequest{Name: "relay", Role: registry.RoleSubmitter, Kinds: kinds, Outbox: outbox, TTLMs: 60_000})
	r.must(nil, err)
	r.ctx = registry.WithOptions(r.Context(), registry.CallOptions{Caller: rules.CallerWith(&token)})
}

// deliver delivers rows, and checks their outcomes: "accepted", an error code, or "delayed".
func (r *testRelay) deliver(want string, rows ...registry.OutboxRow) []registry.OutboxReceipt {
	r.Helper()
	for i := range rows {
		rows[i].ID = fmt.Sprint(i)
	}
	r.last.Sequence++
	r.last.Rows = rows
	receipts, err := r.DeliverOutbox(r.ctx, r.last)
	r.must(nil, err)
	if got := outcomesOf(receipts); got != want {
		r.Errorf("delivery %d: %s, want %s", r.last.Sequence, got, want)
	}
	return receipts
}

func outcomesOf(receipts []registry.OutboxReceipt) string {
	var outcomes []string
	for _, receipt := range receipts {
		switch {
		case receipt.Delayed:
			outcomes = append(outcomes, "delayed")
		case receipt.Error != nil:
			outcomes = append(outcomes, receipt.Error.Code.String())
		default:
			outcomes = append(outcomes, "accepted")
		}
	}
	return strings.Join(outcomes, " ")
}

func submitOf(id, kind string, changes ...func(*registry.ProcessRegistration)) registry.OutboxRow {
	job := journal.NewJob(id, kind, registry.JSON("null"))
	for _, change := range changes {
		change(&job)
	}
	return registry.OutboxRow{Job: &job}
}

func signalTo(id string, after ...uint64) registry.OutboxRow {
	return registry.OutboxRow{JobID: id, Signal: "paid", Value: registry.JSON("1"), After: after}
}

func withUniqueKey(job *registry.ProcessRegistration) { job.Unique = &registry.UniqueKey{Key: "k"} }

func TestAcquireOutbox_Limits(t *testing.T) {
	r := newTestRelay(t)
	type claim = registry.OutboxClaim
	for name, test := range map[string]struct {
		change func(*claim)
		code   registry.Code
	}{
		"the longest name":   {func(c *claim) { c.Name = strings.Repeat("n", 64) }, 0},
		"the longest lease":  {func(c *claim) { c.TTLMs = 60_000 }, 0},
		"no name":            {func(c *claim) { c.Name = "" }, registry.CodeInvalidArgument},
		"a long name":        {func(c *claim) { c.Name = strings.Repeat("n", 65) }, registry.CodeInvalidArgument},
		"a name like a flag": {func(c *claim) { c.Name = "-n" }, registry.CodeInvalidArgument},
		"a line break":       {func(c *claim) { c.Name = "shop\n" }, registry.CodeInvalidArgument},
		"no duration":        {func(c *claim) { c.TTLMs = 0 }, registry.CodeInvalidArgument},
		"a long lease":       {func(c *claim) { c.TTLMs = 60_001 }, registry.CodeInvalidArgument},
		"no database":        {func(c *claim) { c.DatabaseID = "" }, registry.CodeInvalidArgument},
		"no holder":          {func(c *claim) { c.Holder = "" }, registry.CodeInvalidArgument},
		"a long holder":      {func(c *claim) { c.Holder = strings.Repeat("h", registry.MaxIDBytes+1) }, registry.CodeTooLarge},
		"a long description": {func(c *claim) { c.Description = strings.Repeat("d", registry.MaxStringBytes+1) }, registry.CodeTooLarge},
		"invalid UTF-8":      {func(c *claim) { c.Description = "\xff" }, registry.CodeInvalidArgument},
	} {
		c := shopClaim
		test.change(&c)
		if _, err := r.AcquireOutbox(r.ctx, c); registry.CodeOf(err) != test.code {
			t.Errorf("%s: %v, want %v", name, err, test.code)
		}
	}

	c := shopClaim
	for i := 2; i < registry.MaxOutboxes; i++ {
		c.Name = fmt.Sprint(i)
		r.must(r.AcquireOutbox(r.ctx, c))
	}
	c.Name = "one-more"
	_, err := r.AcquireOutbox(r.ctx, c)
	wantCode(t, err, registry.CodeTooLarge)
	r.must(r.AcquireOutbox(r.ctx, shopClaim))
	r.log.stamp += shopClaim.TTLMs
	r.must(nil, r.DropOutbox(r.ctx, "2"))
	r.must(r.AcquireOutbox(r.ctx, c))
}

func TestAcquireOutbox_AdoptsOnlyConfirmedOutbox(t *testing.T) {
	r := newTestRelay(t)
	r.last.TTLMs = 0
	r.deliver("accepted", submitOf("job", "mail"))
	other := shopClaim
	other.DatabaseID, other.Holder, other.Adopt = "other", "other", true
	_, err := r.AcquireOutbox(r.ctx, other)
	if refusal := wantCode(t, err, registry.CodeAlreadyExists); !strings.Contains(refusal.Message, "outbox drop") {
		t.Errorf("no remedy in %q", refusal.Message)
	}
	r.deliver("")
	r.must(r.AcquireOutbox(r.ctx, other))
}

func TestAcquireOutbox_RenamesOnlyConfirmedOutbox(t *testing.T) {
	r := newTestRelay(t)
	r.deliver("accepted", submitOf("job", "mail"))
	renamed := shopClaim
	renamed.Name, renamed.Adopt = "renamed", true
	_, err := r.AcquireOutbox(r.ctx, renamed)
	if refusal := wantCode(t, err, registry.CodeAlreadyExists); !strings.Contains(refusal.Message, "`"+shopClaim.Name+"`") {
		t.Errorf("%q does not name the former outbox", refusal.Message)
	}
	r.deliver("")
	r.must(r.AcquireOutbox(r.ctx, renamed))
}

func TestDeliverOutbox_InvalidRequestChangesNothing(t *testing.T) {
	r := newTestRelay(t)
	type delivery = registry.OutboxDelivery
	for name, test := range map[string]struct {
		change func(*delivery)
		code   registry.Code
	}{
		"no name":               {func(d *delivery) { d.Name = "" }, registry.CodeInvalidArgument},
		"an unknown outbox":     {func(d *delivery) { d.Name = "other" }, registry.CodeFenced},
		"no fencing token":      {func(d *delivery) { d.FencingToken = 0 }, registry.CodeFenced},
		"a later fencing token": {func(d *delivery) { d.FencingToken++ }, registry.CodeFenced},
		"a long lease":          {func(d *delivery) { d.TTLMs = 60_001 }, registry.CodeInvalidArgument},
		"a long problem":        {func(d *delivery) { d.Backlog.Problem = strings.Repeat("p", registry.MaxStringBytes+1) }, registry.CodeTooLarge},
		"too many rows":         {func(d *delivery) { d.Rows = slices.Repeat(d.Rows[:1], registry.MaxOutboxRows+1) }, registry.CodeTooLarge},
		"a row without an ID":   {func(d *delivery) { d.Rows[1].ID = "" }, registry.CodeInvalidArgument},
		"a row after itself":    {func(d *delivery) { d.Rows[1].After = []uint64{1} }, registry.CodeInvalidArgument},
		"too many predecessors": {func(d *delivery) { d.Rows[1].After = make([]uint64, 5) }, registry.CodeInvalidArgument},
	} {
		d := r.last
		d.Sequence, d.Rows = 1, []registry.OutboxRow{submitOf("job", "mail"), signalTo("job")}
		d.Rows[0].ID, d.Rows[1].ID = "submit", "signal"
		test.change(&d)
		if _, err := r.DeliverOutbox(r.ctx, d); registry.CodeOf(err) != test.code || r.log.machine.Process("job") != nil {
			t.Fatalf("%s: %v, want %v and no job", name, err, test.code)
		}
	}
}

func TestDeliverOutbox_InvalidRowIsRejectedAlone(t *testing.T) {
	r := newTestRelay(t)
	r.useToken("shop")
	r.deliver("accepted", submitOf("job", "mail"))
	r.add("process", "mail", "", nil)
	type job = registry.ProcessRegistration
	cause := &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "job"}
	huge := registry.JSON(`"` + strings.Repeat("x", registry.MaxJSONBytes) + `"`)
	for name, test := range map[string]struct {
		row  registry.OutboxRow
		want string
	}{
		"an empty row":              {registry.OutboxRow{}, "InvalidArgument"},
		"a submit with a signal":    {registry.OutboxRow{Job: submitOf("new", "mail").Job, JobID: "job", Signal: "paid"}, "InvalidArgument"},
		"a long ID":                 {submitOf(strings.Repeat("i", registry.MaxIDBytes+1), "mail"), "TooLarge"},
		"an input that is no JSON":  {submitOf("new", "mail", func(j *job) { j.Input.Metadata = registry.JSON("{") }), "InvalidArgument"},
		"a large input":             {submitOf("new", "mail", func(j *job) { j.Input.Metadata = huge }), "TooLarge"},
		"a priority out of range":   {submitOf("new", "mail", func(j *job) { j.Policy.Priority = registry.MaxPriority + 1 }), "InvalidArgument"},
		"a child":                   {submitOf("new", "mail", func(j *job) { j.Parent, j.Provenance.CausedBy = new(registry.ParentLink), cause }), "InvalidArgument"},
		"a submitter's cause":       {submitOf("new", "mail", func(j *job) { j.Provenance.CausedBy = cause }), "PermissionDenied"},
		"another job with the ID":   {submitOf("job", "invoice"), "AlreadyExists"},
		"a signal without a name":   {registry.OutboxRow{JobID: "job", Value: registry.JSON("1")}, "InvalidArgument"},
		"a value that is no JSON":   {registry.OutboxRow{JobID: "job", Signal: "paid", Value: registry.JSON("{")}, "InvalidArgument"},
		"a large value":             {registry.OutboxRow{JobID: "job", Signal: "paid", Value: huge}, "TooLarge"},
		"a process without signals": {signalTo("process"), "UndeclaredEvent"},
	} {
		receipts := r.deliver(test.want+" accepted", test.row, signalTo("job", 0))
		if e := receipts[0].Error; e == nil || e.Message == "" || e.Message == e.Code.String() {
			t.Errorf("%s has no reason: %+v", name, e)
		}
	}
}

func TestDeliverOutbox_OtherInputIsNoRepeat(t *testing.T) {
	r := newTestRelay(t)
	calling := func(call string) registry.OutboxRow {
		return submitOf("job", "tool", func(job *registry.ProcessRegistration) {
			job.Input = registry.ProcessInput{Kind: registry.InputToolCall, Call: registry.JSON(call)}
			job.EnvRef = new("env")
		})
	}
	r.deliver("accepted accepted AlreadyExists", calling(`{"n":1}`), calling(`{"n":1}`), calling(`{"n":2}`))
}

func TestDeliverOutbox_LargeInput(t *testing.T) {
	r := newTestRelay(t)
	upload := func(id string) (row registry.OutboxRow, uploadID string) {
		uploadID, err := r.BeginUpload(r.ctx, rules.DescribeValue(make([]byte, 2*registry.MaxJSONBytes)))
		r.must(nil, err)
		var value fsm.Value
		r.log.machine.Read(func(v fsm.View) { value, _ = v.Value(uploadID) })
		large := value.Reference()
		return submitOf(id, "scan", func(job *registry.ProcessRegistration) {
			job.Input.Metadata, job.LargeInput = large.Placeholder(), &large
		}), uploadID
	}
	expired, uploadID := upload("job")
	r.log.apply(t, fsm.Command{Body: &fsm.ForgetValues{IDs: []string{uploadID}, BeforeMs: r.log.stamp + 1}})
	receipts := r.deliver("delayed delayed accepted", expired, signalTo("job", 0), submitOf("other", "mail"))
	if !rules.UploadExpired(receipts[0].Error) || receipts[1].Error != nil {
		t.Errorf("the relay cannot tell which row to upload again: %v, %v", receipts[0].Error, receipts[1].Error)
	}

	fresh, _ := upload("job")
	r.deliver("accepted accepted accepted", fresh, signalTo("job", 0), expired) // a repeat ignores its receipt
	if job := r.log.machine.Process("job"); job.LargeInput == nil || job.LargeInput.Size != 2*registry.MaxJSONBytes {
		t.Errorf("the job has the large input %+v", job.LargeInput)
	}
}

func TestMergedInto_OnlyForCallersWhoMaySeeTheHolder(t *testing.T) {
	r := newTestRelay(t)
	r.deliver("accepted accepted", submitOf("secret", "invoice", withUniqueKey), submitOf("merged", "invoice", withUniqueKey))
	for _, test := range []struct{ kind, holder, outcome string }{{"invoice", "secret", "accepted"}, {"mail", "", "NotFound"}} {
		r.useToken("shop", test.kind)
		_, err := r.GetProcess(r.ctx, "merged")
		missing := wantCode(t, err, registry.CodeNotFound)
		receipts := r.deliver(test.outcome, signalTo("merged"))
		told := fmt.Sprint(missing.Message, receipts[0].Error)
		if missing.Fields.MergedInto != test.holder || test.holder == "" && strings.Contains(told, "secret") {
			t.Errorf("a token for %s gets the holder %q, and is told %q", test.kind, missing.Fields.MergedInto, told)
		}
	}
}

func TestOutboxes_DisasterRecoveryKeepsReceiptsAndFencesRelays(t *testing.T) {
	r := newTestRelay(t)
	const outcomes = "accepted NotFound"
	r.deliver(outcomes, submitOf("job", "mail"), signalTo("unknown"))
	r.log.machine.Begin(fsm.Beginning{ClusterID: "new", Member: fsm.Member{NodeID: "n1", InstanceID: "i1"}, First: 1000, ClockMs: r.log.stamp})
	var snapshot bytes.Buffer
	r.must(nil, r.log.machine.Snapshot().Write(&snapshot))
	r.must(nil, r.log.machine.Restore(&snapshot))
	r.log.apply(t, fsm.Command{Body: &fsm.Takeover{Proposer: "n1"}})

	for _, token := range []uint64{r.last.FencingToken, 0} {
		_, err := r.DeliverOutbox(r.ctx, registry.OutboxDelivery{Name: "shop", FencingToken: token, Sequence: 9})
		wantCode(t, err, registry.CodeFenced)
	}
	claim := shopClaim
	claim.Holder, claim.ClusterID = "successor", "c"
	_, err := r.AcquireOutbox(r.ctx, claim)
	wantCode(t, err, registry.CodeInvalidArgument)
	claim.ClusterID = ""
	lease, err := r.AcquireOutbox(r.ctx, claim)
	if err != nil || lease.ClusterID != "new" || lease.FencingToken <= 1000 || outcomesOf(lease.Receipts) != outcomes {
		t.Errorf("the new lease is %+v, %v", lease, err)
	}
}

func TestDeliverOutbox_SimilarRowsKeepTheirOwnResults(t *testing.T) {
	r := newTestRelay(t)
	with := func(id, input string) registry.OutboxRow {
		return submitOf(id, "mail", func(job *registry.ProcessRegistration) { job.Input.Metadata = registry.JSON(input) })
	}
	second := with("b", "2")
	r.deliver("accepted InvalidArgument accepted AlreadyExists accepted", with("a", "1"), with(" ", "0"), second, with("a", "3"), with("b", "2"))
	// A single registration with another hash would be rejected.
	record, err := r.RegisterProcess(r.ctx, *second.Job)
	if err != nil || string(record.Input.Metadata) != "2" {
		t.Errorf("the second job is %+v, %v", record, err)
	}
}

func TestDeliverOutbox_HoldsItsJobsAfterARestore(t *testing.T) {
	r := newTestRelay(t)
	r.must(nil, r.PauseLimit(r.ctx, registry.LimitTarget{Key: rules.HoldKey}, ""))
	r.deliver("accepted", submitOf("job", "mail"))
	job, err := r.GetProcess(r.ctx, "job")
	r.must(nil, err)
	if !slices.Contains(job.LimitKeys, rules.HoldKey) {
		t.Errorf("the job has the limit keys %q", job.LimitKeys)
	}
}
