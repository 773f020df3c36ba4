//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// The indexes of the jobs of treeHistory, and of their first attempts.
const (
	treeRoot = iota
	treeChild
	treeGrandchild
	treeFailed
	treeFallback
	treeUndo
	// treeCleanup is the attempt in which the root finishes its cleanup.
	treeCleanup
)

// treeHistory has a root that replaces a failed child, is canceled at 100 ms, cleans up and is pruned.
func treeHistory() *history.History {
	h := new(history.History)
	tree := history.Tree{Root: "root", CanceledNs: 100, CanceledLife: 1, ReadNs: 500, Pruned: true}
	add := func(id string, place history.TreePlace, claimedMs, endedMs uint64, state registry.ProcessState, request *registry.Cancellation) {
		place.Root, place.Name = "root", id
		tree.Jobs = append(tree.Jobs, history.TreeJob{TreePlace: place, ID: id, Life: 1, State: state, EndedMs: endedMs, Cancellation: request})
		h.TreeAttempts = append(h.TreeAttempts, history.TreeAttempt{
			TreePlace: place, Job: id, Life: 1, Token: claimedMs, ClaimedMs: claimedMs, BeganNs: int64(claimedMs), HeldNs: int64(claimedMs) + 5, EffectsNs: []int64{int64(claimedMs)},
		})
	}
	add("root", history.TreePlace{CleansUp: true}, 10, 200, registry.StateCancelled, &registry.Cancellation{AtMs: 100})
	add("child", history.TreePlace{Parent: "root"}, 20, 110, registry.StateCancelled, &registry.Cancellation{AtMs: 110, ByParent: true})
	add("grandchild", history.TreePlace{Parent: "child", Limited: true}, 30, 130, registry.StateCancelled, &registry.Cancellation{AtMs: 120, ByParent: true})
	add("failed", history.TreePlace{Parent: "root", Limited: true}, 31, 40, registry.StateFailed, nil)
	add("fallback", history.TreePlace{Parent: "root", Limited: true, Replaces: "failed"}, 50, 60, registry.StateCompleted, nil)
	add("undo", history.TreePlace{Parent: "root", Undoes: true}, 150, 160, registry.StateCompleted, nil)
	tree.Jobs[treeRoot].Descendants = registry.TreeCounts{Completed: 2, Failed: 1, Cancelled: 2}
	h.TreeAttempts[treeRoot].Suspended = true
	h.TreeAttempts = append(h.TreeAttempts, history.TreeAttempt{
		TreePlace: tree.Jobs[treeRoot].TreePlace, Job: "root", Life: 1, Token: 170, ClaimedMs: 170, Told: true, Results: map[string]string{"fallback": "fallback"},
	})
	h.Trees = []history.Tree{tree}
	return h
}

func TestWhatWentWrongInATreeIsFound(t *testing.T) {
	var h *history.History
	tree := func() *history.Tree { return &h.Trees[0] }
	job := func(i int) *history.TreeJob { return &tree().Jobs[i] }
	attempt := func(i int) *history.TreeAttempt { return &h.TreeAttempts[i] }
	twin := func(epoch uint64) {
		a := *attempt(treeChild)
		a.Job, a.Epoch = "twin", epoch
		h.TreeAttempts, tree().Jobs = append(h.TreeAttempts, a), append(tree().Jobs, history.TreeJob{TreePlace: a.TreePlace, ID: a.Job, State: registry.StateFailed})
		job(treeRoot).Descendants.Failed++
	}
	lateSteps := func(n int) {
		for i := range n {
			attempt(treeGrandchild).EffectsNs = append(attempt(treeGrandchild).EffectsNs, int64(101+i))
		}
	}
	forceChild := func(forced bool) {
		job(treeChild).Cancellation.Forced = forced
		*attempt(treeGrandchild) = history.TreeAttempt{TreePlace: history.TreePlace{Parent: "child", CleansUp: true}, Job: "grandchild", ClaimedMs: 125, Told: true}
	}
	for _, test := range []struct {
		name  string
		spoil func()
		want  Sentence
	}{
		{"nothing is wrong", func() {}, ""},
		{"a name has two children", func() { twin(0) }, OneChildAName},
		{"a name has a child in each of two epochs", func() { twin(7) }, ""},
		{"a stale attempt spawned a child", func() { attempt(treeChild).StaleStored = true }, StaleSpawnsNothing},
		{"a stale attempt spawned nothing", func() { attempt(treeFailed).Stale = true }, ""},
		{"a parent got another child's result", func() { attempt(treeCleanup).Results["fallback"] = "undo" }, ChildrenAwaited},
		{"a grandchild started before the cancellation had reached its parent", func() { attempt(treeGrandchild).ClaimedMs = 101 }, NothingStartsBelow},
		{"a grandchild started in the millisecond of the cancellation", func() { attempt(treeGrandchild).ClaimedMs = 100 }, ""},
		{"a detached job started after the cancellation", func() { attempt(treeGrandchild).ClaimedMs, attempt(treeGrandchild).Detached = 101, true }, ""},
		{"a child started before its failed parent was continued", func() { job(treeChild).PastLives = []registry.PastLife{{EndedAtMs: 25, ContinuedAtMs: 35}} }, NothingStartsBelow},
		{"a child started after its failed parent was continued", func() { job(treeChild).PastLives = []registry.PastLife{{EndedAtMs: 25, ContinuedAtMs: 30}} }, ""},
		{"the child of a cleanup started after its parent's end", func() { attempt(treeUndo).ClaimedMs = 201 }, NothingStartsBelow},
		{"a cleanup ran an ordinary step", func() { attempt(treeCleanup).EffectsNs = []int64{170} }, NothingStartsBelow},
		{"a cleanup started below a canceled parent", func() { forceChild(false) }, ""},
		{"a cleanup started below a forced parent", func() { forceChild(true) }, NothingStartsBelow},
		{"a grandchild ran on", func() { lateSteps(maxLateSteps + 1) }, NothingRunsOnBelow},
		{"a grandchild stopped late", func() { lateSteps(maxLateSteps) }, ""},
		{"a grandchild ran on in the root's next generation", func() { lateSteps(maxLateSteps + 1); tree().CanceledLife = 0 }, ""},
		{"the child of a cleanup was canceled early", func() { job(treeUndo).Cancellation = &registry.Cancellation{AtMs: 199, ByParent: true} }, OnlyStoppedAreCanceled},
		{"the child of a cleanup was canceled by its parent's end", func() { job(treeUndo).Cancellation = &registry.Cancellation{AtMs: 200, ByParent: true} }, ""},
		{"a detached job was canceled", func() { job(treeChild).Detached = true; job(treeRoot).Descendants.Cancelled-- }, OnlyStoppedAreCanceled},
		{"a suspended job did not clean up", func() { attempt(treeCleanup).Suspended = true }, CleanupRuns},
		{"a cleanup ran out of time", func() { attempt(treeCleanup).Suspended, job(treeRoot).EndedMs = true, 100_000 }, ""},
		{"a cleanup was cut short by force", func() { attempt(treeCleanup).Suspended, job(treeRoot).Cancellation.Forced = true, true }, ""},
		{"a replaced child was continued", func() {
			job(treeFailed).State, job(treeRoot).Descendants = registry.StateCompleted, registry.TreeCounts{Completed: 3, Cancelled: 2}
		}, ReplacedStaysFailed},
		{"a child ran after its parent's restart", func() {
			job(treeChild).PastLives = []registry.PastLife{{EndedAtMs: 22, ContinuedAtMs: 25, Epoch: 7}}
		}, ReplacedStaysFailed},
		{"three jobs ran under a limit of two", func() { attempt(treeGrandchild).HeldNs, attempt(treeFailed).HeldNs = 50, 50 }, LimitsHold},
		{"a job never finished", func() { job(treeGrandchild).State = registry.StateRunning }, TreesSettle},
		{"a job was still running in a hasty read", func() { job(treeGrandchild).State, tree().Hasty = registry.StateRunning, true }, ""},
		{"a root could not be continued", func() { job(treeRoot).Code = history.ProviderDown }, TreesSettle},
		{"a root miscounts its descendants", func() { job(treeRoot).Descendants.Completed++ }, TreesSettle},
		{"a child was deleted alone", func() { tree().Jobs = tree().Jobs[:treeUndo]; job(treeRoot).Descendants.Completed-- }, TreesGoWhole},
		{"a child was spawned after a hasty read", func() { tree().Jobs, tree().Hasty, tree().ReadNs = tree().Jobs[:treeUndo], true, 140 }, ""},
		{"a child outlived its pruned root", func() { tree().Left = []string{"grandchild"} }, TreesGoWhole},
		{"a tree expired at the end of its period", func() { tree().ExpiredMs = 200 + registry.MinRetentionMs }, ""},
		{"a tree expired early", func() { tree().ExpiredMs = 199 + registry.MinRetentionMs }, TreesAreRetained},
		{"a tree expired with an unfinished job", func() { tree().ExpiredMs, tree().Unfinished = 100_000, "grandchild" }, TreesAreRetained},
		{"a child expired before its root", func() { tree().Missing = "failed" }, TreesGoWhole},
	} {
		t.Run(test.name, func(t *testing.T) {
			h = treeHistory()
			test.spoil()
			found, _, _ := checkTrees(newView(h, Options{}))
			expectOnly(t, found, test.want)
		})
	}
}
