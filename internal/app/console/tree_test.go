//go:build slow

package console_test

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestATreeIsShown(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	s.submit(t, "research", "run", work.CleanupTimeout(time.Hour))
	claimed := s.next(t, "research")
	_, err := s.RecordFirstStarted(t.Context(), "run", registry.ProcessStarted{Owner: claimed.Lease.Owner, StartedAtMs: 1}, claimed.Lease.Fence())
	check(t, err)
	spawn := func(parent, id string) {
		s.submit(t, "search", id, work.CausedBy(parent), func(r *registry.ProcessRegistration) { r.Parent = &registry.ParentLink{Name: "part " + id} })
		record(t, s, parent, journal.Entry{Kind: journal.KindSpawn, Path: journal.Path("part " + id), Child: id, JobKind: "search"})
	}
	spawn("run", "a")
	spawn("run", "b")
	spawn("a", "c")
	check(t, s.Park(t.Context(), completion(claimed), registry.Parking{Children: []registry.ChildWait{{ProcessIDs: []string{"a", "b"}}}}))

	b.open("processes")
	b.listed("run")
	b.see("waiting for up to 2 children; descendants: 3 unfinished")
	b.cells(".processes td.attempts", "1")
	b.click("Include 3 children")
	b.listed("c", "b", "a", "run")
	b.open("process?id=run")
	b.clickRow("part a, child")
	b.panelHas("Child\na")
	b.openDetails()
	b.see("1 h for cleanup")
	b.click("Cancel")
	b.see("This also cancels 3 unfinished descendants.")
	b.fill("reason", "enough")
	b.click("Cancel job")
	b.see("Cleaning up", "3 cancelled")
	record(t, s, "run", journal.Entry{Kind: journal.KindFailure, Path: "part a", Child: "a", Error: &journal.Error{Code: "cancelled"}},
		journal.Entry{Kind: journal.KindJoined, Path: journal.GroupAll.Path("", nil)},
		journal.Entry{Kind: journal.KindSelected, Path: journal.GroupSelect.Path("", nil), Winner: "part b"})
	b.panelHas("Child part a did not succeed: a")
	b.clickRow("work.all")
	b.panelHas("Finished waiting for work.all")
	b.clickRow("work.select")
	b.panelHas("Selected part b")

	b.open("process?id=a")
	b.openDetails()
	b.see("run, as part a", "by its parent")
	b.repairBy("copy")
	b.fill("reason", "once more")
	b.click("Retry job")
	b.see("would never read a copy")
	b.await("another copy is asked for", `document.querySelector('[name=again]').checked = true`)
	b.click("Retry job")
	b.see("Caused by\na")
	copies, err := s.ListProcesses(t.Context(), registry.ProcessListFilter{CausedBy: "a"}, registry.PageRequest{})
	check(t, err)
	if len(copies.Items) != 1 || copies.Items[0].Parent != nil {
		t.Errorf("the copies are %+v", copies.Items)
	}
	b.fine()
}
