//go:build slow

package console_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestRepairDialog(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	t.Run("3 of 200 items", func(t *testing.T) { testRepairOfAMap(t, s, b.in(t)) })
	t.Run("handled failures", func(t *testing.T) { testRerun(t, s, b.in(t)) })
	b.fine()
}

// repairBy opens the Repair dialog, and chooses a way.
func (b *browser) repairBy(way string) {
	b.t.Helper()
	b.click("Repair")
	b.fill("way", way)
}

func testRepairOfAMap(t *testing.T, s *site, b *browser) {
	var fixed atomic.Bool
	var reads atomic.Int32
	s.runWorker(t, func(w *work.Worker) {
		work.HandleWorkflow(w, "import", func(ctx context.Context, run *work.Run, _ any) ([]int, error) {
			docs, err := work.Do(ctx, run, "list", func(context.Context) (docs []int, _ error) {
				for i := range 200 {
					docs = append(docs, i)
				}
				return docs, nil
			})
			if err != nil {
				return nil, err
			}
			return work.Map(ctx, run, "docs", docs, 20, func(ctx context.Context, doc int) (int, error) {
				return work.Do(ctx, run, "read", func(context.Context) (int, error) {
					if fixed.Load() {
						reads.Add(1)
					} else if doc%70 == 9 {
						return 0, work.Fail("unreadable", errors.New("unknown encoding"))
					}
					return doc, nil
				})
			})
		})
	})
	s.submit(t, "import", "import-1")
	s.awaitFinished(t, "import-1")

	b.open("process?id=import-1")
	b.see("197 done, 3 failed")
	b.outlined("import-1 .list .docs ..9 ...read ..79 ..149")
	b.picture()
	b.accessible()
	b.repairBy("copy")
	b.see("Warning: The copy runs every step again")
	b.fill("way", "from")
	b.see("Enter the path")
	b.fill("from", "docs")
	b.see("keeps 1 result.", "Warning: Finished steps")
	t.Run("in a small window", func(t *testing.T) {
		b := b.in(t)
		b.size(320, 480)
		defer b.size(1280, 900)
		b.fill("way", "restart")
		b.see("Discards 3 failures and 198 results", "and 196 more", "Warning: Finished steps")
		b.await("the dialog has no horizontal scroll bar", `document.querySelector('dialog').scrollWidth <= document.querySelector('dialog').clientWidth`)
		b.offers("dialog button", "Read the warning first,Not now,Restart job")
		b.await("its buttons are in view", `[...document.querySelectorAll('dialog button')].every((button) => {
			const { right, bottom } = button.getBoundingClientRect()
			return document.elementFromPoint(right - 8, bottom - 8) === button
		})`)
		b.picture()
	})

	fixed.Store(true)
	b.fill("way", "continue")
	b.see("Discards 3 failures, keeps 198 results.", "It keeps its ID and its idempotency keys.")
	b.offers("dialog .warnings p, dialog .reminder, dialog legend", "")
	b.fill("reason", "the parser is fixed")
	b.click("Continue job")
	b.see("Repaired")
	s.awaitFinished(t, "import-1")
	b.open("process?id=import-1")
	b.see("Completed", "200 done")
	b.outlined("import-1 .list .docs .continue")
	if got := reads.Load(); got != 3 {
		t.Errorf("the repair read %d documents, want 3", got)
	}
	t.Run("repaired", func(t *testing.T) { b.in(t).picture() })
}

func testRepairFromAQuestion(t *testing.T, s *site, b *browser) {
	s.submit(t, "loan", "loan")
	record(t, s, "loan",
		journal.Entry{Kind: journal.KindResult, Path: "score", TookMs: 48 * 3_600_000},
		journal.Entry{Kind: journal.KindQuestion, Path: "approve", N: 1, Value: registry.JSON("7"), Prompt: &journal.Prompt{Approvers: []string{"token/finance"}}})
	s.fail(t, "loan", "unanswered", "")
	b.logIn(s, "ben", registry.RoleApp)
	b.open("process?id=loan")
	b.repairBy("from")
	b.fill("from", "approve")
	b.see("Asks again: approve (approvers: token/finance).")
	b.fill("reason", "ask again")
	b.click("Continue job")
	b.see("Repaired", "Duration\n2 days\nAttempts since repair")
}

func testRerun(t *testing.T, s *site, b *browser) {
	var fixed atomic.Bool
	s.runWorker(t, func(w *work.Worker) {
		work.HandleWorkflow(w, "payroll", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			var unpaid []string
			for _, name := range []string{"<b>a/n%n", "ben", "*", "cy"} {
				_, err := work.Do(ctx, run, "pay "+name, func(context.Context) (bool, error) {
					if name != "cy" && !fixed.Load() {
						return false, work.Fail("declined", errors.New("the bank is closed"))
					}
					return true, nil
				})
				if err != nil {
					unpaid = append(unpaid, name)
				}
			}
			if fixed.Load() {
				return nil, work.Fail("unpaid", fmt.Errorf("still unpaid: %v", unpaid))
			}
			return nil, errors.New("some are unpaid")
		})
	})
	s.submit(t, "payroll", "may", work.Backoff(time.Hour, time.Hour))
	b.open("process?id=may")
	b.see("Recorded failures: pay <b>a/n%n, pay ben and pay *.", "holdfast job cancel --force may")
	t.Run("retrying", func(t *testing.T) { b.in(t).picture() })
	_, err := s.AppendEvent(t.Context(), "may", registry.ForcedCancelRequest("may", nil), nil)
	check(t, err)
	s.awaitFinished(t, "may")

	fixed.Store(true)
	b.open("process?id=may")
	b.click("Repair")
	b.see("Discards nothing, keeps 1 result and 3 failures.")
	b.await("a name that is also a pattern cannot be ticked", `document.querySelector('dialog [value="pay *"]').disabled`)
	const boxTop = `document.querySelector('dialog fieldset').getBoundingClientRect().top`
	top := evaluate[float64](b, boxTop)
	b.click("pay <b>a/n%n declined: the bank is closed")
	b.see("Discards 1 failure, keeps 1 result and 2 failures.", "Warning: Calls followed")
	b.await("the checkboxes have not moved", fmt.Sprint(boxTop, " === ", top))
	b.picture()
	b.accessible()
	b.fill("reason", "the bank is open")
	b.click("Continue job")
	b.see("still unpaid: [ben *]")
	t.Run("rejected in a small window", func(t *testing.T) { testRejectedRepair(b.in(t)) })

	b.open("processes?status=failed&kind=payroll")
	b.click("Continue")
	b.fill("rerun", "pya *")
	b.see("1 rejected (no recorded call has that name)")
	b.fill("rerun", "pay *\n")
	b.see("1 of 1 continued", "Warning: The named calls")
	b.fill("reason", "pay the rest")
	b.click("Start")
	b.see("Bulk operation 1")
	b.open("process?id=may")
	b.see("still unpaid: []")
}

func testRejectedRepair(b *browser) {
	b.size(800, 450)
	defer b.size(1280, 900)
	uncovered := func(name string) {
		b.await(name+" is in view", fmt.Sprintf(`(() => {
			const field = document.querySelector('dialog [name=%s]')
			const { left, bottom } = field.getBoundingClientRect()
			return document.elementFromPoint(left + 8, bottom - 2) === field
		})()`, name))
	}
	b.click("Repair")
	b.see("Tick the handled failures that should run again")
	b.picture()
	uncovered("failure-1")
	for _, name := range []string{"once", "rerun"} {
		b.focus("dialog [name=" + name + "]")
		uncovered(name)
	}
	b.press("pay ben")
	b.see("Runs again: pay ben.")
}

func testRepairsKeepDelays(t *testing.T, s *site, b *browser) {
	for _, id := range []string{"renewal-1", "renewal-2"} {
		s.submit(t, "renewal", id, work.After(30*24*time.Hour+time.Hour))
		check(t, work.Cancel(t.Context(), s, id, "by mistake"))
	}
	b.open("processes?kind=renewal&time=ended&last=1h") // without a status
	b.listed("renewal-2", "renewal-1")
	b.open("processes?kind=renewal&status=cancelled")
	b.click("Continue")
	b.see("2 keep their delays, due in 30 days.")
	b.open("process?id=renewal-1")
	b.click("Repair")
	b.see("It keeps its delay, and is ready in 30 days.")
	b.offers("dialog .warnings p, dialog .reminder", "")
	b.open("process?id=renewal-2")
	b.repairBy("copy")
	b.fill("reason", "it is needed")
	b.click("Retry job")
	b.see("Caused by\nrenewal-2", "Starting in 30 days")
}

func testARecoveredJobIsNotFailing(t *testing.T, s *site, b *browser) {
	s.submit(t, "refund", "refund-1")
	s.failAttempt(t, "refund", "no route")
	b.open("processes?kind=refund")
	b.await("it is marked as failing", `Boolean(document.querySelector('.processes .failing'))`)
	check(t, s.Park(t.Context(), completion(s.next(t, "refund")), registry.Parking{EventTypes: []string{"work.signal"}}))
	b.open("processes?kind=refund")
	b.see("waiting for a signal")
	b.await("its failure is not shown", `!document.querySelector('.processes .failing') && !document.body.innerText.includes('no route')`)
}
