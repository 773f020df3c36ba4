package fsm_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestTheBacklogHasEveryFinish registers an archive, which the model does not know. So no response may
// change, and the backlog must agree with the change feed whatever is deleted, continued or undone.
func TestTheBacklogHasEveryFinish(t *testing.T) {
	slowtest.Mark(t)
	seen := newReach()
	seen.check(t, map[string][]string{"a": {"deleted child", "continued child"}, "Undone": {"CompleteProcess"}}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.run(t, &fsm.RegisterArchive{ID: "a"})
		h.ids, h.generators, h.weighted = treeIDs, treeGenerators, weighted(treeGenerators)
		var backlog []registry.Finish
		check := func(t *rapid.T) {
			page, err := h.registry.ReadBacklog(t.Context(), registry.ArchiveCursor{}, 0)
			if backlog = page.Finishes; err != nil || !slices.EqualFunc(backlog, h.finishes, func(f registry.Finish, c registry.ProcessChange) bool {
				return f.Record.ID == c.ProcessID && f.Record.Life == c.Life && f.Revision == c.Revision && f.Record.Status.State != registry.StateRunning
			}) {
				t.Fatalf("the backlog is %s, want %v: %v", dump(backlog), h.finishes, err)
			}
		}
		actions := h.treeActions([]int{8, 2}, check, seen.countTrees)
		actions["the archive advances"] = func(t *rapid.T) {
			if count := rapid.IntRange(0, len(backlog)).Draw(t, "count"); count > 0 {
				h.run(t, &fsm.AdvanceArchive{Progress: registry.ArchiveProgress{ID: "a", Holder: "h", Stored: backlog[count-1].Cursor}})
				h.finishes = h.finishes[count:]
			}
		}
		t.Repeat(actions)
		h.check(t)
	})
}
