package fsm_test

import (
	"context"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestTheBacklogHasEveryFinish registers an archive without telling the model. So no response may
// change, and the backlog must agree with the change feed whatever is deleted, continued or undone.
func TestTheBacklogHasEveryFinish(t *testing.T) {
	slowtest.Mark(t)
	seen := newReach()
	seen.check(t, map[string][]string{"a": {"deleted child", "continued child"}, "Undone": {"CompleteProcess"}}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.run(t, &fsm.RegisterArchive{ID: "a"})
		h.hidesArchive = true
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

var archivedRules = []registry.RetentionRule{
	{CompletedArchived: true, FailedArchived: true}, {CompletedArchived: true, FailedMs: 5000}, {Kind: "mail", FailedArchived: true},
}

// archiveCall draws a call of an operator or an archiver.
func (h *harness) archiveCall(t *rapid.T) *call {
	id := pick(t, []string{"a", "a", "a", "b"}, "archive")
	switch pick(t, []string{"advance", "register", "advance", "advance", "rule", "drop"}, "archive call") {
	case "register":
		return made(model.RegisterArchive{ID: id}, func(ctx context.Context, r *decide.Registry) model.Answer {
			return done(r.RegisterArchive(ctx, id, "a database"))
		})
	case "drop":
		return made(model.DropArchive{ID: id}, func(ctx context.Context, r *decide.Registry) model.Answer { return done(r.DropArchive(ctx, id)) })
	case "rule":
		rule := pick(t, archivedRules, "rule")
		return h.commandCall(model.SetRetention{Rule: rule}, &fsm.SetRetention{Rule: rule})
	}
	page := h.backlog(t)
	cursors := []registry.ArchiveCursor{{}, page.Archive.Cursor, {Position: page.Archive.Last + 1}}
	for _, finish := range page.Finishes {
		cursors = append(cursors, finish.Cursor)
	}
	stored := pick(t, cursors, "stored")
	op := model.AdvanceArchive{
		ID: id, Holder: pick(t, []string{"one", "one", "other"}, "holder"), TTLMs: pick(t, []uint64{2000, 0, 10_000}, "ttl"),
		Stored: stored.Position, OtherHistory: rarely(t, "other history"),
	}
	if op.OtherHistory {
		stored.History++
	}
	return h.commandCall(op, &fsm.AdvanceArchive{Progress: registry.ArchiveProgress{ID: id, Holder: op.Holder, TTLMs: op.TTLMs, Stored: stored}})
}

func (h *harness) backlog(t *rapid.T) registry.BacklogPage {
	page, err := h.registry.ReadBacklog(t.Context(), registry.ArchiveCursor{}, 0)
	if err != nil {
		t.Fatal(err)
	}
	return page
}

// checkArchive compares the registration, and every record and event in the backlog.
func (h *harness) checkArchive(t *rapid.T) {
	page, want := h.backlog(t), h.model.Archive
	if got := page.Archive; got.ID != want.ID || got.Cursor.Position != want.Cursor || got.Holder != want.Holder || got.ID != "" && got.Last != want.Last {
		t.Fatalf("the archive is %+v, and the model has %+v", got, want)
	}
	for i := range page.Finishes {
		page.Finishes[i].Cursor.History = 0
	}
	if got, want := dump(page.Finishes), dump(h.model.ReadBacklog()); got != want {
		t.Fatalf("the backlog\n got  %s\n want %s", got, want)
	}
	for _, finish := range want.Backlog {
		h.reach.seenIf("a pruned finish", finish.Removed != nil && h.model.Processes[finish.ProcessID] == nil)
		h.reach.seenIf("a continued finish", finish.Removed == nil && h.model.Life(finish.ProcessID) != finish.Life)
	}
	h.checkRetention(t)
}

// TestArchive_AgreesWithModel registers, advances and drops archives while trees grow, and retention
// deletes what has been archived.
func TestArchive_AgreesWithModel(t *testing.T) {
	slowtest.Mark(t)
	seen := newReach()
	wanted := map[string][]string{
		"a": {"pruned finish", "continued finish"}, "RegisterArchive": {"unchanged", "AlreadyExists"}, "AdvanceArchive": {"unchanged", "NotFound", "Busy", "InvalidArgument"},
	}
	seen.check(t, wanted, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.ids, h.generators, h.weighted = treeIDs, treeGenerators, weighted(treeGenerators)
		archive := func(t *rapid.T) {
			for range pick(t, []int{3, 1}, "archive calls") {
				h.runBatch(t, []*call{h.archiveCall(t)})
			}
		}
		actions := h.treeActions([]int{8, 2}, h.checkArchive, seen.countTrees)
		actions["archive"], actions["archive again"] = archive, archive
		actions["retention"] = func(t *rapid.T) { h.runBatch(t, []*call{h.retentionCall(t, h.ids[0])}) }
		t.Repeat(actions)
		h.check(t)
	})
}
