//go:build slow

package console_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestRoles(t *testing.T) {
	t.Parallel()
	s := startTLSSite(t)
	b := openBrowser(t, "https://"+s.Nodes[0].HTTPAddr())
	for _, test := range []struct {
		name string
		run  func(*testing.T, *site, *browser)
	}{
		{"buttons", testButtonsOfRoles},
		{"approver", testApprover},
		{"dialogs", testDialogsOfRoles},
		{"locked budget", testLockedBudget},
		{"a repair names approvers, and keeps the duration", testRepairFromAQuestion},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.run(t, s, b.in(t))
			b.in(t).fine()
		})
	}
}

// logIn changes to a new token. It does not reload in between, so the page must forget the previous role.
func (b *browser) logIn(s *site, name string, role registry.Role, kinds ...string) {
	b.t.Helper()
	secret, _, err := s.CreateToken(b.t.Context(), registry.TokenRequest{Name: name, Role: role, Kinds: kinds, TTLMs: 3_600_000})
	check(b.t, err)
	b.open("")
	b.do("log out", chromedp.Evaluate[chromedp.Void](`document.getElementById('leave').click()`))
	b.await("the page asks for a token", `Boolean(document.querySelector('main:not([aria-busy]) #login'))`)
	b.typeInto("#login input", secret+kb.Enter)
	b.await("the token is accepted", `!document.querySelector('#login, main[aria-busy]')`)
}

// offers checks the texts of the visible elements that match a selector.
func (b *browser) offers(selector, want string) {
	b.t.Helper()
	got := evaluate[string](b, fmt.Sprintf(`[...document.querySelectorAll(%q)].filter((e) => e.checkVisibility()).map((e) => e.textContent).join()`, selector))
	if got != want {
		b.t.Errorf("%s is %q, want %q; the page says:\n%s", selector, got, want, b.text())
	}
}

func testButtonsOfRoles(t *testing.T, s *site, b *browser) {
	s.submit(t, "trip", "running")
	s.next(t, "trip")
	s.submit(t, "trip", "delayed", work.After(time.Hour))
	s.submit(t, "trip", "failed")
	s.fail(t, "failed", "full", "no rooms left")
	check(t, work.SetSchedule(t.Context(), s, work.ScheduleSpec{Name: "yearly", Times: "0 3 1 7 *", Kind: "report"}))
	check(t, s.SetLimit(t.Context(), registry.LimitTarget{Key: "api"}, registry.Limit{Running: new(uint64(1))}))
	s.holdLock(t, "leader", "host-a")
	pages := [...]string{"process?id=running", "process?id=delayed", "process?id=failed", "schedules", "limits", "failures", "lock?name=leader"}
	for role, buttons := range map[registry.Role][len(pages)]string{
		registry.RoleOperator:  {"Signal,Take from worker,Cancel", "Release,Signal,Cancel", "Repair", "Run,Pause", "Pause", "Continue,Restart", "Take from holder"},
		registry.RoleApp:       {"Signal,Cancel", "Release,Signal,Cancel", "Repair", "Run"},
		registry.RoleSubmitter: {"Signal", "Signal"},
		registry.RoleObserver:  {},
	} {
		t.Run(role.String(), func(t *testing.T) {
			b := b.in(t)
			b.logIn(s, "ben", role)
			for i, address := range pages {
				b.open(address)
				b.offers(".actions button, .around button", buttons[i])
			}
		})
	}
	b.logIn(s, "ben", registry.RoleObserver, "trip")
	b.offers("header nav a", "Overview,Inbox,Jobs,Failures,Activity,Workers,Schedules,Locks,Nodes")
	b.logIn(s, "ben", registry.RoleMonitor)
	b.offers("header nav a", "Overview,Workers,Nodes")
}

func testApprover(t *testing.T, s *site, b *browser) {
	s.runWorker(t, func(w *work.Worker) {
		work.Handle(w, "refund", func(ctx context.Context, run *work.Run, approvers []string) (bool, error) {
			prompt := work.Prompt{Title: "Refund?", Payload: map[string]int{"cents": 500}, Approvers: approvers}
			return work.QuestionWith[bool](ctx, run, "approve", time.Hour, prompt).Await(ctx)
		})
	})
	in := &inbox{b, s, "roles"}
	in.ask("refund", "anyone", nil)
	in.ask("refund", "ours", []string{"token/finance", "certificate/<i>cy"})
	in.ask("refund", "theirs", []string{"certificate/finance"})

	b.logIn(s, "finance", registry.RoleObserver)
	b.open("inbox")
	b.see("Your role may not answer questions.")
	b.offers(".question button", "")

	b.logIn(s, "finance", registry.RoleApprover, "refund")
	b.focused("h1", "Inbox")
	b.open("") // forgets the requests that were made without a token
	b.see("3 open questions", "Approvers: token/finance, certificate/<i>cy", "Only its approvers may answer.", "test=roles")
	b.offers(".questions li:last-child button, main a, #find", "")
	b.offers("header nav a", "Inbox,Nodes")
	b.shortcut("p")
	b.click("Approve: Refund?, ours")
	in.returns("ours", "true")
	b.picture()
	b.click("Reject: Refund?, anyone")
	in.returns("anyone", "false")
	b.see("Approved", "Rejected", "1 open question")
	b.accessible()
	b.click("Nodes")
	b.see("n1 is the leader.")
	b.await("no request was denied", `performance.getEntriesByType('resource').every((request) => request.responseStatus < 400)`)

	b.logIn(s, "ben", registry.RoleOperator)
	b.open("process?id=theirs")
	b.see("Only its approvers may answer.")
	b.offers(".question button", "")
	for id, decision := range map[string]string{"ours": "approved", "anyone": "rejected"} {
		t.Run(decision, func(t *testing.T) {
			b := b.in(t)
			b.open("process?id=" + id)
			b.clickRow("Refund?, question, " + decision)
			b.panelHas("Answered by\ntoken/finance")
			b.picture()
		})
	}
}

// testDialogsOfRoles confirms every answer, repair and bulk operation that a role is offered.
func testDialogsOfRoles(t *testing.T, s *site, b *browser) {
	s.runWorker(t, func(w *work.Worker) {
		work.Handle(w, "leave", func(ctx context.Context, run *work.Run, _ any) (bool, error) {
			return work.QuestionWith[bool](ctx, run, "approve", time.Hour, work.Prompt{Title: "Leave?"}).Await(ctx)
		})
	})
	for role, may := range map[registry.Role]struct{ answer, repair, bulk bool }{
		registry.RoleOperator:  {answer: true, repair: true, bulk: true},
		registry.RoleApp:       {answer: true, repair: true},
		registry.RoleSubmitter: {answer: true},
		registry.RoleApprover:  {answer: true},
		registry.RoleObserver:  {},
		registry.RoleMonitor:   {},
		registry.RoleArchiver:  {},
		registry.RoleBackup:    {},
	} {
		t.Run(role.String(), func(t *testing.T) {
			b := b.in(t)
			b.logIn(s, "ben", role)
			name := "of-" + role.String()
			in := &inbox{b, s, name}
			in.ask("leave", name, nil)
			in.openOwn()
			if may.answer {
				b.click("Approve: Leave?, " + name)
				in.returns(name, "true")
			} else {
				b.offers(".question button", "")
			}

			s.submitFailed(t, name, name+"-single")
			b.open("process?id=" + name + "-single")
			if may.repair {
				b.click("Repair")
				b.fill("reason", "the service is back")
				b.click("Continue job")
				b.see("Repaired")
			} else {
				b.offers(".actions button", "")
			}

			s.submitFailed(t, name, name+"-bulk")
			b.open("processes?status=failed&kind=" + name)
			if may.bulk {
				b.click("Continue all matching")
				b.fill("reason", "the service is back")
				b.click("Start")
				b.focused("h1", "Bulk operations")
				b.see("1 of 1 continued", "token/ben")
			} else {
				b.offers(".matching button", "")
			}
		})
	}
}

func testLockedBudget(t *testing.T, s *site, b *browser) {
	tokens := func(n uint64) []registry.Amount { return []registry.Amount{{Unit: "tokens", Value: n}} }
	s.submit(t, "research", "locked", func(r *registry.ProcessRegistration) {
		r.Budget = &registry.Budget{Amounts: tokens(1000), Wait: true, Cancel: true, Locked: true}
	})
	check(t, s.RaiseBudget(t.Context(), "locked", tokens(2000), "more"))
	claim, err := s.ClaimProcessLease(t.Context(), "locked", worker, 3_600_000)
	check(t, err)
	_, err = s.AcquirePermits(t.Context(), "locked", *claim.Acquired.Fence(), []registry.PermitRequest{{Path: "draft", Run: 1, Estimate: tokens(5000)}})
	check(t, err)
	for role, command := range map[registry.Role]string{registry.RoleApp: "", registry.RoleOperator: "holdfast job budget --add UNIT=N locked"} {
		b.logIn(s, "ben", role)
		b.open("process?id=locked")
		b.see("It is exhausted", "A job that overdraws it is canceled.", "Only an operator may raise it.", "certificate/ann added 2,000 tokens on")
		b.offers("[data-key=budgets] code", command)
	}
	b.picture()

	overdraft := journal.Entry{Kind: journal.KindResult, Path: "plan", Value: registry.JSON("1")}
	overdraft.Run, overdraft.Usage = 2, journal.UnitsOf(tokens(9000))
	request, err := overdraft.Request()
	check(t, err)
	_, err = s.AppendEvent(t.Context(), "locked", request, claim.Acquired.Fence())
	check(t, err)
	b.see("Spent 9,000 of 3,000 tokens", "1 warning")
}
