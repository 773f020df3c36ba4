package workload

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// stragglingTrees is how many trees there are for each that has a straggler.
	stragglingTrees = 9
	// expiryMargin is how long before the end of its period a tree is listed, and how long after it
	// a straggler keeps running.
	expiryMargin = 10 * time.Second
)

// setRetention sets the rules. The one for branches must delete only detached jobs.
func (ws *Workers) setRetention(ctx context.Context) (err error) {
	periodMs := uint64(history.TreeRetention.Milliseconds())
	for _, kind := range []string{worker.RootKind, worker.BranchKind} {
		err = errors.Join(err, ws.outside.SetRetention(ctx, registry.RetentionRule{Kind: kind, CompletedMs: periodMs, FailedMs: periodMs}))
	}
	return err
}

// leaseStraggler leases the only job of the crowd for longer than any run. It looks the job up,
// because an earlier claim may have leased it without a response.
func (t *tree) leaseStraggler(ctx context.Context) error {
	jobs, err := t.list(ctx)
	at := slices.IndexFunc(jobs, func(j history.TreeJob) bool { return j.Parent != "" && j.Name != t.plan.Children[0].Name })
	if at < 0 {
		return err
	}
	_, err = t.patient.ClaimNext(ctx, registry.ClaimNextRequest{
		Owner: registry.LeaseOwnerIdentity{OwnerID: "straggler", IncarnationID: t.Root}, TTLMs: registry.MaxLeaseTTLMs, Limit: 1, Kinds: []string{worker.CrowdKind(t.Root)},
	})
	if err == nil {
		t.straggler = jobs[at].ID
	}
	return err
}

// watchExpiry follows a kept tree until retention has deleted all of it, or ctx ends. If last is
// set, it does not wait for a root that is still there.
func (t *tree) watchExpiry(ctx context.Context, last bool) {
	for ; t.ExpiresTrees && t.kept && t.done && ctx.Err() == nil; t.rest(ctx, 300*time.Millisecond, 900*time.Millisecond) {
		if t.lookForExpiry(ctx) == nil && len(t.Left) == 0 && (last || t.ExpiredMs > 0) {
			return
		}
	}
}

// lookForExpiry notes what retention has done to the tree. A list is not atomic, so it proves a job
// missing only if the root exists afterward, and a job left only if the root was gone before.
func (t *tree) lookForExpiry(ctx context.Context) error {
	overdue := time.Duration(t.recorder.NowNs()-t.ReadNs) - history.TreeRetention
	var missing string
	if overdue > -expiryMargin && t.ExpiredMs == 0 {
		jobs, err := t.list(ctx)
		if err != nil {
			return err
		}
		listed := attachedIDs(jobs)
		for _, id := range attachedIDs(t.Jobs) {
			if !slices.Contains(listed, id) {
				missing = id
			}
		}
	}
	_, err := t.outside.GetProcess(ctx, t.Root)
	if errors.Is(err, registry.ErrNotFound) {
		return t.noteExpiry(ctx)
	}
	if err != nil {
		return err
	}
	t.Missing = cmp.Or(t.Missing, missing)
	if t.straggler != "" && overdue > expiryMargin {
		// After an error, the next look tries again.
		if _, err := t.outside.AppendEvent(ctx, t.straggler, registry.ForcedCancelRequest(t.straggler, nil), nil); err == nil {
			t.straggler = ""
		}
	}
	return nil
}

// noteExpiry notes what remains of a tree whose root is gone.
func (t *tree) noteExpiry(ctx context.Context) error {
	var info registry.AnswerInfo
	jobs, err := t.list(registry.WithAnswerInfo(ctx, &info))
	if err != nil {
		return err
	}
	t.ExpiredMs, t.Left = cmp.Or(t.ExpiredMs, info.ClockMs), attachedIDs(jobs)
	for _, j := range jobs {
		if !j.Detached && !j.State.Terminal() {
			t.Unfinished = j.ID
		}
	}
	return nil
}
