//go:build slow

package console_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

func (b *browser) toggleFailureFilter() {
	b.t.Helper()
	b.focus(".waterfall [data-key=failedOnly] input")
	b.press(" ")
}

func testMapItems(t *testing.T, s *site, b *browser) {
	s.submit(t, "album", "album")
	record(t, s, "album",
		journal.Entry{Kind: journal.KindTimer, Path: "photos/10/deadline", DelayMs: 3_600_000}, // it loses a race
		journal.Entry{Kind: journal.KindResult, Path: "photos/10/resize"},
		journal.Entry{Kind: journal.KindSpawn, Path: "photos/10/notify", Child: "notify", JobKind: "notify", Detached: true},
		journal.Entry{Kind: journal.KindFailure, Path: "photos/2/resize", Error: &journal.Error{Message: "<b>too dark"}},
		journal.Entry{Kind: journal.KindTimer, Path: "photos/1/wait", DelayMs: 3_600_000},
		journal.Entry{Kind: journal.KindSpawn, Path: "photos/0/tag", Child: "tag", JobKind: "tag"},
		journal.Entry{Kind: journal.KindJoined, Path: journal.GroupAll.Path("photos/0", nil)},
		journal.Entry{Kind: journal.KindResult, Path: "pages/0"}) // a numbered step is no item
	b.open("process?id=album")
	b.outlined("album .photos .pages ..0")
	b.see("2 done or in progress, 1 failed, 1 unfinished")
	b.toggleFailureFilter()
	b.outlined("album .photos ..2 .pages ..0")
	b.see("<b>too dark")
	b.toggleFailureFilter()
	b.outlined("album .photos ..0 ..1 ..2 ..10 .pages ..0")
	b.await("no row has the note 1 row", `![...document.querySelectorAll('.name small')].some((note) => note.textContent === '1 row')`)
	b.clickRow("2, item, failed")
	b.click("resize")
	b.selected("resize, step, failed")
	b.clickRow("1, item, running")
	b.clickRow("photos, map, running")
	b.click("Fold all")
	b.click("Unfold all")
	b.hear("treeitem", "wait, timer")
	b.picture()

	_, err := s.AppendEvent(t.Context(), "album", registry.ForcedCancelRequest("album", nil), nil)
	check(t, err)
	b.see("2 done or cut off, 1 failed")
	b.await("the bar does not look complete", `!document.querySelector('.meter .done')`)
}

func testHandledItems(t *testing.T, s *site, b *browser) {
	s.submit(t, "billing", "billing")
	record(t, s, "billing",
		journal.Entry{Kind: journal.KindResult, Path: "orders/0/card"},
		journal.Entry{Kind: journal.KindFailure, Path: "orders/1/card", Error: &journal.Error{Message: "declined"}})
	claim := s.next(t, "billing")
	_, err := s.CompleteProcess(t.Context(), "billing", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, claim.Lease.Fence())
	check(t, err)
	b.open("process?id=billing")
	b.see("1 done, 1 handled")
	b.toggleFailureFilter()
	b.outlined("billing .orders ..1")
}

func testLargeMap(t *testing.T, s *site, b *browser) {
	s.submit(t, "crawl", "crawl")
	var appends []registry.Operation
	for i := range 10_000 {
		entry := journal.Entry{Kind: journal.KindResult, Path: journal.Path(fmt.Sprintf("pages/%d/fetch", i))}
		if i%4000 == 7 {
			entry.Kind, entry.Error = journal.KindFailure, &journal.Error{Message: "gone"}
		}
		request, err := entry.Request()
		check(t, err)
		appends = append(appends, operation.AppendEvent{ProcessID: "crawl", Request: request})
	}
	for chunk := range slices.Chunk(appends, registry.MaxBatchOperations) {
		s.batch(t, chunk)
	}
	b.open("process?id=crawl")
	b.see("9,997 done or in progress, 3 failed")
	b.toggleFailureFilter()
	b.outlined("crawl .pages ..7 ..4007 ..8007")
	b.toggleFailureFilter()
	b.see("10,002 rows")
	b.focus("[role=tree]")
	b.press(kb.End)
	b.selected("9999, item, started")
	b.await("few rows are in the document", `document.querySelectorAll('[role=treeitem]').length < 40`)
}

func testProgressBar(t *testing.T, s *site, b *browser) {
	s.submit(t, "upload", "upload")
	report := func(progress string) {
		_, err := s.AppendEvent(t.Context(), "upload", registry.ProcessEventAppendRequest{EventType: work.EventProgress, Payload: registry.JSON(progress)}, nil)
		check(t, err)
		b.open("process?id=upload")
	}
	for _, progress := range []string{`null`, `{"done":3}`, `{"done":0,"total":0}`, `{"done":"1","total":"2"}`} {
		report(progress)
		b.panelHas("Progress")
		b.await("there is no bar for "+progress, `!document.querySelector('.meter')`)
	}
	report(`{"done":500.0,"total":2000}`)
	b.see("500 of 2,000")
	b.await("a quarter of the bar is filled", `(() => {
		const bar = document.querySelector('.figures .meter')
		return Math.abs(bar.firstChild.offsetWidth / bar.offsetWidth - 0.25) < 0.02
	})()`)
	b.picture()
}
