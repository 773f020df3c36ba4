package decide

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// storedStep returns the row that a SQL step of the job's current generation would write.
func (f family) storedStep(jobID string, path journal.Path) registry.StoredStep {
	id, epoch := rules.KeyScope(f.log.machine.Process(jobID))
	return registry.StoredStep{Key: journal.IdempotencyKey(id, epoch, path), JobID: jobID, Path: string(path)}
}

func (f family) wantNeeded(when string, want bool, step registry.StoredStep) {
	f.Helper()
	keys, err := f.NeededSteps(f.Context(), "shop", []registry.StoredStep{step})
	f.must(nil, err)
	if got := slices.Equal(keys, []string{step.Key}); got != want {
		f.Errorf("%s: needed is %t, want %t", when, got, want)
	}
}

func resultOf(path journal.Path) journal.Entry {
	return journal.Entry{Kind: journal.KindResult, Path: path, Value: registry.JSON("1")}
}

func TestNeededSteps_FollowsTheJob(t *testing.T) {
	down := &journal.Error{Code: "down", Message: "down"}
	resume := func(f family, how registry.Continuation) {
		f.fail("job")
		f.must(f.ContinueProcess(f.Context(), "job", how))
	}
	for name, test := range map[string]struct {
		happen func(f family, path journal.Path)
		needed bool
	}{
		"nothing is recorded": {func(family, journal.Path) {}, true},
		"its result":          {func(f family, p journal.Path) { f.record("job", resultOf(p)) }, false},
		"another result":      {func(f family, p journal.Path) { f.record("job", resultOf(p+"2")) }, true},
		"a result inside it":  {func(f family, p journal.Path) { f.record("job", resultOf(p.Child("inner"))) }, true},
		"a retry": {func(f family, p journal.Path) {
			f.record("job", journal.Entry{Kind: journal.KindRetry, Path: p, N: 1, Error: down})
		}, true},
		"a failure": {func(f family, p journal.Path) {
			f.record("job", journal.Entry{Kind: journal.KindFailure, Path: p, Error: down})
		}, true},
		"an interruption": {func(f family, p journal.Path) {
			f.record("job", journal.Entry{Kind: journal.KindInterrupted, Path: p, Error: down})
		}, true},
		"a malformed outcome": {func(f family, p journal.Path) { f.record("job", journal.Entry{Kind: journal.KindFailure, Path: p}) }, true},
		"the job fails":       {func(f family, _ journal.Path) { f.fail("job") }, true},
		"the job is canceled": {func(f family, _ journal.Path) {
			f.must(f.CompleteProcess(f.Context(), "job", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}, nil))
		}, true},
		"the job completes": {func(f family, _ journal.Path) {
			f.must(f.CompleteProcess(f.Context(), "job", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil))
		}, false},
		"the job is pruned": {func(f family, _ journal.Path) {
			f.fail("job")
			f.must(f.PruneTerminalProcesses(f.Context(), f.log.stamp+1))
		}, false},
		"its ID is reused": {func(f family, _ journal.Path) {
			f.fail("job")
			f.must(f.PruneTerminalProcesses(f.Context(), f.log.stamp+1))
			f.add("job", "pay", "", nil)
		}, false},
		"two continues": {func(f family, _ journal.Path) {
			resume(f, registry.Continuation{})
			resume(f, registry.Continuation{})
		}, true},
		"a continue after its result": {func(f family, p journal.Path) {
			f.record("job", resultOf(p))
			resume(f, registry.Continuation{})
		}, false},
		"a continue from it": {func(f family, p journal.Path) {
			f.record("job", resultOf(p))
			resume(f, registry.Continuation{From: p.String()})
		}, false},
		"a restart": {func(f family, _ journal.Path) { resume(f, registry.Continuation{Restart: true}) }, false},
	} {
		for _, path := range []journal.Path{"debit", "order/debit", "a%2Fb"} {
			t.Run(name+"/"+string(path), func(t *testing.T) {
				f := newFamily(t)
				f.add("job", "pay", "", nil)
				step := f.storedStep("job", path)
				test.happen(f, path)
				f.wantNeeded("the first row", test.needed, step)
				if f.log.machine.Process("job") != nil && f.storedStep("job", path) != step {
					f.wantNeeded("the row with the new key", true, f.storedStep("job", path))
				}
			})
		}
	}
}

func TestNeededSteps_NameWithASlashIsNoScope(t *testing.T) {
	for _, paths := range [][2]journal.Path{{"a/b", "a%2Fb"}, {"a%2Fb", "a/b"}} {
		f := newFamily(t)
		f.add("job", "pay", "", nil)
		f.record("job", resultOf(paths[0]))
		f.wantNeeded(string(paths[1]), true, f.storedStep("job", paths[1]))
	}
}

func TestNeededSteps_KeyWithTheNumberOfAQuestion(t *testing.T) {
	f := newFamily(t)
	f.add("job", "pay", "", nil)
	step := f.storedStep("job", "ok/send/mail\n4711")
	f.wantNeeded("without a result", true, step)
	f.record("job", resultOf("ok/send/mail"))
	f.wantNeeded("with a result", false, step)
}

func TestNeededSteps_ChildWithDerivedKeys(t *testing.T) {
	f := newFamily(t)
	f.add("parent", "order", "", nil)
	f.add("child", "pay", "parent", &registry.ParentLink{KeyID: "pay"})
	step, own := f.storedStep("child", "debit"), f.storedStep("child", "debit")
	own.Key = journal.IdempotencyKey("child", f.log.machine.Process("child").Life, "debit")
	f.wantNeeded("the derived key", true, step)
	f.wantNeeded("a key from its own ID", false, own)
	f.fail("child")
	f.must(f.ContinueProcess(f.Context(), "child", registry.Continuation{}))
	f.wantNeeded("after a continue", true, step)
	f.fail("child")
	f.must(f.ContinueProcess(f.Context(), "child", registry.Continuation{Restart: true}))
	f.wantNeeded("after a restart", false, step)
	f.wantNeeded("its new key", true, f.storedStep("child", "debit"))
}

func TestNeededSteps_Arguments(t *testing.T) {
	r := newTestRelay(t)
	r.add("job", "pay", "", nil)
	steps := make([]registry.StoredStep, registry.MaxOutboxRows)
	steps[1], steps[2] = registry.StoredStep{JobID: "job", Path: "/%"}, r.storedStep("job", "debit")
	// One relay cleans up after all kinds, and a malformed row must not stop it.
	r.useToken("shop", "mail")
	if keys, err := r.NeededSteps(r.ctx, "shop", steps); err != nil || !slices.Equal(keys, []string{steps[2].Key}) {
		t.Errorf("needed are %q, %v", keys, err)
	}
	_, err := r.NeededSteps(r.ctx, "shop", append(steps, steps[0]))
	wantCode(t, err, registry.CodeTooLarge)
	_, err = r.NeededSteps(r.ctx, "", nil)
	wantCode(t, err, registry.CodeInvalidArgument)
}
