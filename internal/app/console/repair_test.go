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

// The labels of the choices that accept a risk.
const (
	override  = "Override: I have checked that this repair is safe (--force)"
	copyAgain = "Copy it even if finished work runs again, or it has been retried (--again)"
)

func TestRepairDialog(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	t.Run("3 of 200 items", func(t *testing.T) { testRepairOfAMap(t, s, b.in(t)) })
	t.Run("handled failures", func(t *testing.T) { testRerun(t, s, b.in(t)) })
	t.Run("refunded order", func(t *testing.T) { testRefundedOrder(t, s, b.in(t)) })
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
	b.see("Runs every step again with new idempotency keys")
	b.fill("way", "from")
	b.see("Enter the path")
	b.fill("from", "docs")
	b.see("keeps 1 result.")
	t.Run("in a small window", func(t *testing.T) {
		b := b.in(t)
		b.size(320, 480)
		defer b.size(1280, 900)
		b.fill("way", "restart")
		b.see("Discards 3 failures and 198 results", "and 196 more")
		b.await("the dialog has no horizontal scroll bar", `document.querySelector('dialog').scrollWidth <= document.querySelector('dialog').clientWidth`)
		b.offers("dialog button", "Not now,Restart job")
		b.await("its buttons are in view", `[...document.querySelectorAll('dialog button')].every((button) => {
			const { right, bottom } = button.getBoundingClientRect()
			return document.elementFromPoint(right - 8, bottom - 8) === button
		})`)
		b.picture()
	})

	fixed.Store(true)
	b.fill("way", "continue")
	b.see("Discards 3 failures, keeps 198 results.", "It keeps its ID and its idempotency keys.")
	b.offers("dialog [name=force], dialog legend", "")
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
	b.click("pay <b>a/n%n declined: the bank is closed")
	b.cannotConfirm() // any later call may have undone it
	b.click(override)
	b.see("Discards 1 failure, keeps 1 result and 2 failures.")
	b.picture()
	b.accessible()
	b.fill("reason", "the bank is open")
	b.click("Override and continue")
	b.see("still unpaid: [ben *]")

	b.open("processes?status=failed&kind=payroll")
	b.click("Continue")
	b.fill("rerun", "pya *")
	b.see("1 rejected (no recorded call has that name)")
}

// testRefundedOrder fails three orders after they were charged. The refund of the last one fails too.
func testRefundedOrder(t *testing.T, s *site, b *browser) {
	var fixed, refundFails atomic.Bool
	s.runWorker(t, func(w *work.Worker) {
		work.HandleWorkflow(w, "order", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			step := func(ctx context.Context, name string) error {
				_, err := work.Do(ctx, run, name, func(context.Context) (bool, error) {
					if name == "ship" && !fixed.Load() {
						return false, work.Fail("closed", errors.New("the warehouse is closed"))
					}
					if name == "refund" && refundFails.Load() {
						return false, work.Fail("declined", errors.New("the bank is closed"))
					}
					return true, nil
				})
				return err
			}
			if err := step(ctx, "charge"); err != nil {
				return nil, err
			}
			err := step(ctx, "ship")
			if err != nil && step(ctx, "refund") == nil {
				return nil, work.Fail("refunded", errors.New("the order was refunded"))
			}
			return nil, err
		})
	})
	for _, id := range []string{"order-1", "order-2", "order-3"} {
		refundFails.Store(id == "order-3")
		s.submit(t, "order", id)
		s.awaitFinished(t, id)
	}
	fixed.Store(true)
	refundFails.Store(false)
	t.Run("shipping", func(t *testing.T) { testShippingAfterRefund(b.in(t)) })
	t.Run("failed undo", func(t *testing.T) { testFailedUndo(t, s, b.in(t)) })
}

// testShippingAfterRefund tries each repair that would ship a refunded order.
func testShippingAfterRefund(b *browser) {
	rejected := func(name string) {
		b.cannotConfirm()
		b.see(`"refund"`, "Restart instead", override)
		b.inView("#told .problem")
		b.pictureAt(name)
	}
	const ship = "ship closed: the warehouse is closed"

	b.open("processes?status=failed&kind=order")
	b.click("Continue all matching")
	b.fill("rerun", "ship")
	b.see("0 of 3 continued, 3 rejected (could resume undone work")
	b.pictureAt("bulk")

	b.open("process?id=order-1")
	b.click("Repair")
	rejected("continue")
	b.inView("#told button")
	b.accessible()
	b.size(800, 450)
	b.focus("dialog [name=reason]")
	b.click(ship)
	rejected("rerun in a small window")
	b.size(1280, 900)
	b.fill("way", "from")
	b.fill("from", "ship")
	rejected("from")
	b.click("Restart instead")
	b.see("keeps 0 results", "gets new idempotency keys")
	b.offers("dialog [name=force], #told .problem", "")
	b.fill("reason", "the warehouse is open")
	b.click("Restart job")
	b.see("Repaired", "Completed")

	b.open("process?id=order-2")
	b.click("Repair")
	b.fill("reason", "the customer has paid in cash")
	b.click(override)
	b.see("Override and continue")
	b.click(ship)
	rejected("an override is for one choice")
	b.click(override)
	b.see("Runs again: ship.", `"refund"`)
	b.pictureAt("override")
	b.click("Override and continue")
	b.see("Repaired", "Completed")
}

func testFailedUndo(t *testing.T, s *site, b *browser) {
	b.open("process?id=order-3")
	b.click("Repair")
	b.cannotConfirm()
	b.pictureAt("failed undo")
	b.click("Finish the undo refund")
	b.see("Runs again: refund.")
	b.offers("dialog [name=force]", "")
	b.open("processes?status=failed&id=order-3")
	b.click("Continue all matching")
	b.fill("rerun", "ref*\n")
	b.see("1 of 1 continued")
	b.fill("reason", "the bank is open")
	b.click("Start")
	b.focused("h1", "Bulk operations")
	b.see("1 of 1 continued")
	s.hasRepairs(t, "order-3", 1)

	s.awaitFinished(t, "order-3")
	b.open("process?id=order-3")
	b.repairBy("copy")
	b.fill("reason", "the customer has ordered again")
	b.click("Retry job")
	b.await("a copy needs --again", `document.querySelector('dialog form > .problem').textContent.includes('again')`)
	b.pictureAt("copy")
	b.click(copyAgain)
	b.click("Retry job")
	b.focused("h1", "order-3-retry-")
}

// cannotConfirm waits until the dialog shows the rejection of its present choices.
func (b *browser) cannotConfirm() {
	b.t.Helper()
	b.await("it cannot be confirmed", `Boolean(document.querySelector('#told .problem')) && document.querySelector('dialog .buttons .strong').disabled`)
}

// inView waits until nothing covers the top and the bottom of an element.
func (b *browser) inView(selector string) {
	b.t.Helper()
	b.await(selector+" is in view", fmt.Sprintf(`(() => {
		const element = document.querySelector(%q)
		const { left, top, bottom } = element.getBoundingClientRect()
		return [top + 4, bottom - 4].every((y) => document.elementFromPoint(left + 8, y) === element)
	})()`, selector))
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
