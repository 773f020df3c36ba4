//go:build slow

package console_test

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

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
	b.click("Continue")
	b.see("It keeps its delay, and is ready in 30 days.")
	b.open("process?id=renewal-2")
	b.click("Retry")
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
