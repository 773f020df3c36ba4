//go:build slow

package console_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// cells waits until the cells of a table that match a selector have these texts, joined by commas.
func (b *browser) cells(selector, texts string) {
	b.t.Helper()
	b.await(selector+" has "+texts, fmt.Sprintf(`[...document.querySelectorAll(%q)].map((cell) => cell.textContent).join() === %q`, selector, texts))
}

func testJobTable(t *testing.T, s *site, b *browser) {
	// The job wakes up twice, fails once, and runs again.
	s.submit(t, "table", "table-woken")
	for range 2 {
		check(t, s.Park(t.Context(), completion(s.next(t, "table")), registry.Parking{Until: registry.Moment{AfterMs: 1}}))
	}
	s.failAttempt(t, "table", "no route")
	b.open("processes?kind=table")
	b.cells(".processes td:is(.state, .attempts)", "Retrying,1")
	s.next(t, "table")
	s.submit(t, "table", "table-later", work.After(72*time.Hour))
	s.submit(t, "table", "table-failed")
	s.fail(t, "table-failed", "declined", "no funds")
	s.submit(t, "table", "table-queued")
	b.open("processes?status=any&kind=table")
	b.cells(".processes thead th", "ID,State,Kind,Details,Attempts,Duration,Submitted")
	b.cells(".processes td.state", "Queued,Failed,Waiting,Retrying")
	b.cells(".processes tr:last-child td.attempts", "2")
	b.see("declined: no funds", "starting in 2 days 23 h")

	for i := range 20 {
		s.submit(t, "table", fmt.Sprint("table-0f8fad5b-d9cb-469f-a165-70867728950e-", i))
	}
	defer b.size(1280, 900)
	for _, screen := range []struct{ width, height, rows int64 }{{1440, 900, 15}, {375, 740, 6}} {
		b.size(screen.width, screen.height)
		b.open("processes?status=any&kind=table")
		b.await(fmt.Sprint(screen.rows, " rows are in view"), fmt.Sprintf(`document.querySelectorAll('.processes tbody tr')[%d].getBoundingClientRect().bottom <= innerHeight`, screen.rows-1))
		b.await("the filters take one line", `document.querySelector('.filter').offsetHeight < 70`)
		b.await("an ID is not cut off", `[...document.querySelectorAll('.processes .id a')].every((link) => link.clientWidth > 200)`)
	}
	b.size(1440, 900)
	b.open("processes?kind=table&status=failed")
	b.accessible()
	b.click("Continue all matching")
	b.see("1 of 1 continued")
	b.accessible()
}
