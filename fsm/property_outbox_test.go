package fsm_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

var (
	outboxJobs  = []string{"j1", "j2", "j3", "j4", "j5"}
	outboxKinds = []string{"mail", "mail", "external"}
	outboxTTLs  = []uint64{2000, 1000, 60_000, 1}
)

// outboxWorld has two databases, whose relays follow spec 14.2 one step at a time over a network that
// loses, delays and repeats requests.
type outboxWorld struct {
	*harness
	outboxes *model.Outboxes
	relays   []*relay
	// sent has every request so far.
	sent []func(*rapid.T)
	// rows and tokens count those that were created.
	rows, tokens int
	// decided has the rows that the cluster has accepted or rejected, which it must never see again.
	decided map[string]bool
}

type database struct {
	name         string
	fencingToken uint64
	rows         []registry.OutboxRow
}

type credential struct {
	model.Relay
	caller *registry.Caller
}

type relay struct {
	*credential
	db     *database
	holder string
	// fencingToken is 0 without a lease.
	fencingToken, sequence uint64
	// receipts are still to be recorded if unrecorded is set.
	receipts   []registry.OutboxReceipt
	unrecorded bool
}

// immediateLog commits each command in an entry of its own.
type immediateLog struct {
	decide.Log
	h *harness
	t *rapid.T
}

func (l immediateLog) Propose(_ context.Context, decide decide.Decision) (fsm.Result, error) {
	c, err := decide(l.h.log.machine)
	if err != nil {
		return fsm.Result{}, err
	}
	result := l.h.commit(l.t, l.h.term, l.h.term, c)
	l.h.model.Apply(model.Entry{Term: l.h.term, CommitTerm: l.h.term, StampMs: l.h.stamp})
	return result.Results[0], nil
}

func (w *outboxWorld) direct(t *rapid.T) *decide.Registry {
	return decide.Through(w.registry, func(log decide.Log) decide.Log { return immediateLog{log, w.harness, t} })
}

func (c *credential) context() context.Context {
	return registry.WithOptions(context.Background(), registry.CallOptions{Caller: c.caller})
}

func (w *outboxWorld) drawCredential(t *rapid.T, outbox string) *credential {
	w.tokens++
	request := registry.TokenRequest{Name: fmt.Sprint("token-", w.tokens), Role: registry.RoleOperator, TTLMs: registry.MaxTokenTTLMs}
	if !sometimes(t, "an operator") {
		request.Role = pick(t, []registry.Role{registry.RoleSubmitter, registry.RoleApp}, "role")
		request.Kinds = pick(t, [][]string{nil, {"mail"}, {"external"}}, "kinds")
		request.Outbox = outbox
		if rarely(t, "for another outbox") {
			request.Outbox = pick(t, []string{"", "elsewhere"}, "outbox")
		}
	}
	_, token, err := w.direct(t).CreateToken(context.Background(), request)
	if err != nil {
		t.Fatal(err)
	}
	caller := rules.CallerWith(&token)
	caller.Name = token.Name
	return &credential{model.Relay{Operator: request.Role == registry.RoleOperator, Outbox: request.Outbox, Kinds: request.Kinds}, caller}
}

func (w *outboxWorld) drawRow(t *rapid.T) registry.OutboxRow {
	w.rows++
	row, id := registry.OutboxRow{ID: fmt.Sprint("row-", w.rows)}, pick(t, outboxJobs, "job")
	invalid := rarely(t, "odd") && rarely(t, "invalid")
	if rapid.Bool().Draw(t, "a signal") {
		row.JobID, row.Value = id, registry.JSON(fmt.Sprint(w.rows))
		if !invalid {
			row.Signal = "paid"
		}
		return row
	}
	job := journal.NewJob(id, pick(t, outboxKinds, "kind"), registry.JSON(pick(t, []string{`{"a":1,"b":2}`, `{"b":2, "a":1}`, `2`}, "input")))
	switch pick(t, []string{"plain", "unique", "unique", "debounce", "serial", "once", "other options"}, "options") {
	case "unique":
		job.Unique = &registry.UniqueKey{Key: "k"}
	case "debounce":
		job.Debounce = &registry.DebounceKey{Key: "k", PeriodMs: 1000}
	case "serial":
		job.Serial = &registry.SerialKey{Key: "k"}
	case "once":
		job.Disposition = registry.OwnerBound
	case "other options":
		job.Fencing, job.Policy.Priority = registry.FencingOptional, 3
	}
	if rapid.Bool().Draw(t, "under the share") {
		job.LimitKeys = []string{"tenant"}
	}
	if invalid {
		job.ID = ""
	}
	row.Job = &job
	return row
}

// read returns the first rows, each of which follows the previous one of its job.
func (db *database) read(most int) []registry.OutboxRow {
	rows, last := slices.Clone(db.rows[:min(most, len(db.rows))]), map[string]uint64{}
	for i, row := range rows {
		id := row.JobID
		if row.Job != nil {
			id = row.Job.ID
		}
		if earlier, ok := last[id]; ok {
			rows[i].After = []uint64{earlier}
		}
		last[id] = uint64(i)
	}
	return rows
}

// outline is what the specification determines of receipts.
func outline(t *rapid.T, receipts []registry.OutboxReceipt, needsText bool) string {
	var text strings.Builder
	for _, r := range receipts {
		fmt.Fprint(&text, r.RowID, " ", outcomeOf(r), "; ")
		if needsText && r.Error != nil && r.Error.Message == "" {
			t.Fatalf("the receipt of %s has no message", r.RowID)
		}
	}
	return text.String()
}

func outcomeOf(r registry.OutboxReceipt) string {
	switch {
	case r.Delayed && r.Error == nil:
		return "follows"
	case r.Delayed:
		return "delayed by " + r.Error.Code.String()
	case r.Error != nil:
		return r.Error.Code.String()
	}
	return "accepted"
}

func (w *outboxWorld) sameCode(t *rapid.T, call string, err error, want registry.Code) {
	if registry.CodeOf(err) != want {
		t.Fatalf("%s: %v, want %v", call, err, want)
	}
	w.reach.seenIf(call+" "+want.String(), want != 0)
	w.reach.seenIf(call+" done", want == 0)
}

func (w *outboxWorld) acquire(t *rapid.T, by *credential, claim registry.OutboxClaim) (registry.OutboxLease, bool) {
	got, err := w.direct(t).AcquireOutbox(by.context(), claim)
	want, code := w.outboxes.Acquire(by.Relay, claim)
	w.sameCode(t, "acquire", err, code)
	if got.ClusterID != want.ClusterID || got.FencingToken != want.FencingToken || outline(t, got.Receipts, true) != outline(t, want.Receipts, false) {
		t.Fatalf("acquired %s, want %s", dump(got), dump(want))
	}
	w.reach.seenIf("acquire with receipts", len(got.Receipts) > 0)
	return got, err == nil
}

func (w *outboxWorld) deliver(t *rapid.T, by *credential, d registry.OutboxDelivery) ([]registry.OutboxReceipt, bool) {
	got, err := w.direct(t).DeliverOutbox(by.context(), d)
	want, applied, code := w.outboxes.Deliver(by.Relay, d)
	w.sameCode(t, "deliver", err, code)
	if got, want := outline(t, got, true), outline(t, want, false); got != want {
		t.Fatalf("receipts\n got  %s\n want %s", got, want)
	}
	w.reach.seenIf("deliver repeated", err == nil && !applied && len(got) > 0)
	for i := 0; applied && i < len(got); i++ {
		row, outcome := d.Rows[i], outcomeOf(got[i])
		if w.decided[row.ID] {
			t.Fatalf("%s was delivered a second time", row.ID)
		}
		w.decided[row.ID] = !got[i].Delayed
		w.reach.seenIf("submit "+outcome, row.Job != nil)
		w.reach.seenIf("queued "+outcome, row.Job != nil && row.Queued && row.After == nil)
		w.reach.seenIf("signal "+outcome, row.Job == nil)
		w.reach.seenIf("signal to a merged ID", row.Job == nil && outcome == "accepted" && w.model.Processes[row.JobID] == nil)
	}
	return got, err == nil
}

// send passes a request to the network. request reports whether it has succeeded, and send whether the
// relay learns that.
func (w *outboxWorld) send(t *rapid.T, request func(*rapid.T) bool) bool {
	w.sent = append(w.sent, func(t *rapid.T) { request(t) })
	return !rarely(t, "request delayed") && request(t) && !rarely(t, "response lost")
}

// step lets a relay take its next step. After any error it starts again.
func (w *outboxWorld) step(t *rapid.T, r *relay) {
	switch {
	case r.fencingToken == 0:
		w.takeLease(t, r)
	case r.unrecorded:
		r.record()
	default:
		w.deliverRows(t, r)
	}
}

func (w *outboxWorld) takeLease(t *rapid.T, r *relay) {
	by, claim := r.credential, registry.OutboxClaim{
		Name: r.db.name, DatabaseID: r.db.name, Description: "sqlite:" + r.db.name, Holder: r.holder, TTLMs: pick(t, outboxTTLs, "ttl"),
		ClusterID: pick(t, []string{"", "test"}, "cluster"), Adopt: rapid.Bool().Draw(t, "adopt"),
	}
	var lease registry.OutboxLease
	if w.send(t, func(t *rapid.T) (ok bool) { lease, ok = w.acquire(t, by, claim); return ok }) {
		r.fencingToken, r.sequence, r.receipts, r.unrecorded = lease.FencingToken, 0, lease.Receipts, true
	}
}

func (r *relay) record() {
	if r.sequence == 0 {
		r.db.fencingToken = r.fencingToken
	}
	if r.db.fencingToken != r.fencingToken {
		r.fencingToken = 0
		return
	}
	r.db.rows = slices.DeleteFunc(r.db.rows, func(row registry.OutboxRow) bool {
		return slices.ContainsFunc(r.receipts, func(receipt registry.OutboxReceipt) bool { return receipt.RowID == row.ID && !receipt.Delayed })
	})
	r.unrecorded = false
}

func (w *outboxWorld) deliverRows(t *rapid.T, r *relay) {
	r.sequence++
	by, d := r.credential, registry.OutboxDelivery{
		Name: r.db.name, FencingToken: r.fencingToken, Sequence: r.sequence, TTLMs: pick(t, append([]uint64{0}, outboxTTLs...), "ttl"),
		Rows: r.db.read(pick(t, []int{100, 100, 3, 0}, "rows")), Backlog: registry.OutboxBacklog{Rows: uint64(len(r.db.rows))},
	}
	if sometimes(t, "behind a queue") {
		for i := range d.Rows {
			d.Rows[i].Queued = true
		}
	}
	var receipts []registry.OutboxReceipt
	if w.send(t, func(t *rapid.T) (ok bool) { receipts, ok = w.deliver(t, by, d); return ok }) {
		r.receipts, r.unrecorded = receipts, true
	} else {
		r.fencingToken = 0
	}
}

// relayRows writes rows, and lets a relay run for a while.
func (w *outboxWorld) relayRows(t *rapid.T) {
	r := pick(t, w.relays, "relay")
	for range pick(t, []int{4, 1, 8}, "new rows") {
		if len(r.db.rows) < 20 {
			r.db.rows = append(r.db.rows, w.drawRow(t))
		}
	}
	for range pick(t, []int{4, 3, 1, 6}, "steps") {
		w.step(t, r)
	}
}

// intrude claims an outbox for another database, or one of another cluster.
func (w *outboxWorld) intrude(t *rapid.T) {
	w.acquire(t, &credential{Relay: model.Relay{Operator: true}}, registry.OutboxClaim{
		Name: pick(t, w.relays, "relay").db.name, DatabaseID: "other", Holder: "intruder", TTLMs: 1000,
		ClusterID: pick(t, []string{"", "test", "other"}, "cluster"), Adopt: sometimes(t, "adopt"),
	})
}

func (w *outboxWorld) drop(t *rapid.T) {
	db := pick(t, w.relays, "relay").db
	err := w.direct(t).DropOutbox(context.Background(), db.name)
	w.sameCode(t, "drop", err, w.outboxes.Drop(db.name))
	if err == nil { // the receipts are gone
		for _, row := range db.rows {
			delete(w.decided, row.ID)
		}
	}
}

func (w *outboxWorld) changeToken(t *rapid.T) {
	r := pick(t, w.relays, "relay")
	if rapid.Bool().Draw(t, "revoke") {
		w.run(t, &fsm.RevokeToken{ID: r.caller.TokenID})
		r.Revoked = true
		w.step(t, r)
		w.step(t, r)
	}
	r.credential = w.drawCredential(t, r.db.name)
}

// work does to the jobs what workers and retention do between deliveries.
func (w *outboxWorld) work(t *rapid.T) {
	id := pick(t, outboxJobs, "job")
	switch pick(t, []string{"cancel", "cancel", "prune", "claim", "finish"}, "work") {
	case "cancel":
		w.runBatch(t, []*call{write(model.AppendEvent{ProcessID: id, Request: registry.ForcedCancelRequest(id, nil)})})
	case "prune":
		w.runBatch(t, []*call{w.pruneAll()})
	case "claim":
		w.runBatch(t, []*call{claimNextCall(model.ClaimNext{Owner: owners[0], TTLMs: 600_000, Limit: 2, Kinds: []string{"mail"}})})
	case "finish":
		w.runBatch(t, []*call{w.finishCall(t, id)})
	}
}

func (w *outboxWorld) checkOutboxes(t *rapid.T) {
	list, err := w.registry.ListOutboxes(context.Background())
	if want := w.outboxes.List(); err != nil || !slices.Equal(list, want) {
		t.Fatalf("outboxes (%v)\n got  %+v\n want %+v", err, list, want)
	}
}

// TestOutboxes_AgreeWithModel compares every response and every job with the model, and checks that no
// row of a relay that follows the specification is applied twice.
func TestOutboxes_AgreeWithModel(t *testing.T) {
	seen := newReach()
	seen.check(t, map[string][]string{
		"acquire": {"with receipts", "Busy", "AlreadyExists", "InvalidArgument", "PermissionDenied", "Unauthenticated"},
		"deliver": {"repeated", "Fenced", "Unauthenticated"},
		"drop":    {"done", "Busy"},
		"submit":  {"accepted", "follows", "delayed by QuotaExceeded", "AlreadyExists", "PermissionDenied", "InvalidArgument"},
		"queued":  {"accepted", "follows"},
		"signal":  {"accepted", "follows", "to a merged ID", "NotFound", "Terminal", "PermissionDenied", "InvalidArgument"},
	}, func(t *rapid.T) {
		w := &outboxWorld{harness: newHarness(t, seen), decided: map[string]bool{}}
		w.raiseFormat(t, fsm.NewestFormat)
		w.ids, w.outboxes = outboxJobs, model.NewOutboxes(w.model, "test")
		target, limit := registry.LimitTarget{Key: "tenant"}, registry.Limit{Unfinished: new(rapid.Uint64Range(1, 2).Draw(t, "share"))}
		w.runBatch(t, []*call{made(model.SetLimit{Target: target, Limit: &limit, By: registry.Author{Unverified: true}}, func(ctx context.Context, r *decide.Registry) model.Answer {
			return done(r.SetLimit(ctx, target, limit))
		})})
		shop := &database{name: "shop"}
		for i, db := range []*database{shop, shop, {name: "billing"}} {
			w.relays = append(w.relays, &relay{credential: w.drawCredential(t, db.name), db: db, holder: fmt.Sprint("relay-", i)})
		}
		t.Repeat(map[string]func(*rapid.T){
			"relay": w.relayRows, "relay again": w.relayRows, "relay more": w.relayRows, "work": w.work, "work more": w.work,
			"an old request arrives": func(t *rapid.T) {
				if count := len(w.sent); count > 0 {
					w.sent[count-1-rapid.IntRange(0, count-1).Draw(t, "its age")](t)
				}
			},
			"an operator acts": func(t *rapid.T) {
				pick(t, []func(*rapid.T){w.changeToken, w.intrude, w.drop}, "action")(t)
			},
			"time passes": func(t *rapid.T) {
				w.tick(t)
				w.run(t, &fsm.Tick{})
			},
			"a new leader restores a snapshot": w.restartLeader,
			"": func(t *rapid.T) {
				w.checkState(t)
				w.checkOutboxes(t)
				id := pick(t, w.ids, "job")
				w.checkProcess(t, id)
				w.checkLog(t, id, 100)
			},
		})
		w.check(t)
		w.rebuild(t, w.saved[0])
	})
}
