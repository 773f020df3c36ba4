//go:build slow

package console_test

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestEveryDay has subtests that do not depend on each other: each has kinds of its own.
func TestEveryDay(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, s.front.URL)
	for _, test := range []struct {
		name string
		run  func(*testing.T, *site, *browser)
	}{
		{"only what a person has to act on needs attention", testNeedsALook}, // first: it sees all kinds
		{"the job list is a table with states", testJobTable},
		{"lists have orders and times in their address", testOrders},
		{"hidden characters are shown, and long ids shortened", testStrangeIDs},
		{"rates and times are drawn and told", testActivity},
		{"pauses, schedules and repairs are where people look", testAround},
		{"repairs keep a delay, and say so", testRepairsKeepDelays},
		{"a job that has recovered is not shown as failing", testARecoveredJobIsNotFailing},
		{"failures are grouped by kind and cause, and repaired by group", testFailureGroups},
		{"lists show and group by the innermost error", testInnermostErrors},
		{"long numbers keep their digits", testLongNumbers},
		{"an open question has a deadline and can be answered", testOpenQuestions},
		{"the focus is never lost", testFocus},
		{"every page has names for a screen reader, and fits a dark phone", testEveryPage},
		{"a token for some kinds sees its pages without limits and repairs", testSomeKinds},
		{"a page shows the error of a search, and does not say that all is well", testFailedSearch},
	} {
		t.Run(test.name, func(t *testing.T) {
			defer s.front.answers.Clear()
			test.run(t, s, b.in(t))
			b.in(t).fine()
		})
	}
}

// front stands before a node, and answers some methods in its place.
type front struct {
	*httptest.Server
	// answers has an answer by the name of its method.
	answers sync.Map
}

// answer returns the status and the value for a request, or 0 to leave it to the node.
type answer func(request string) (int, any)

func startFront(t *testing.T, addr string) *front {
	f, proxy := new(front), proxyTo(addr)
	f.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if own, ok := f.answers.Load(path.Base(r.URL.Path)); ok {
			request, _ := io.ReadAll(r.Body)
			if status, value := own.(answer)(string(request)); status != 0 {
				w.WriteHeader(status)
				json.NewEncoder(w).Encode(value)
				return
			}
			r.Body = io.NopCloser(strings.NewReader(string(request)))
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(f.Close)
	return f
}

// stubActivity responds to Activity with a synthetic full hour, to test how charts are drawn. Each
// kind has a ten-minute outage.
func (f *front) stubActivity(kinds ...string) {
	const minuteMs = 60_000
	first := uint64(time.Now().UnixMilli()/minuteMs-59) * minuteMs
	activity := registry.Activity{StepMs: minuteMs, KnownSinceMs: first}
	for k, kind := range kinds {
		of, waiting := registry.KindActivity{Kind: kind}, uint64(0)
		for i := range uint64(60) {
			p := registry.ActivityPoint{AtMs: first + i*minuteMs, Submitted: uint64(40 + 12*math.Sin(float64(i)/5+float64(k))), MeanRunMs: 800 + i*37%200}
			p.Ended = min(p.Submitted+waiting, 65)
			if i >= 25 && i < 35 {
				p.Ended, p.Failed, p.MeanRunMs = 12, 9, 4000+i*370%900
			}
			waiting += p.Submitted - p.Ended
			p.Waiting, p.MeanWaitMs, p.LongestWaitMs, p.LongestRunMs = waiting, 40+waiting*900, 90+waiting*1500, 2*p.MeanRunMs
			of.Points = append(of.Points, p)
		}
		activity.Kinds = append(activity.Kinds, of)
	}
	f.answers.Store("Activity", answer(func(string) (int, any) { return http.StatusOK, activity }))
}

func (s *site) submit(t *testing.T, kind, id string, options ...work.Option) {
	t.Helper()
	_, err := work.Submit(t.Context(), s, kind, map[string]string{"for": id}, append(options, work.ID(id))...)
	check(t, err)
}

func (s *site) fail(t *testing.T, id, code, message string) {
	t.Helper()
	claim, err := s.ClaimProcessLease(t.Context(), id, worker, 60_000)
	check(t, err)
	_, err = s.CompleteProcess(t.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: code, Message: message}, claim.Acquired.Fence())
	check(t, err)
	check(t, s.CompleteProcessLease(t.Context(), registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: claim.Acquired.LeaseToken}))
}

// failAttempt lets the next process of a kind fail once, and be ready again in a millisecond.
func (s *site) failAttempt(t *testing.T, kind, message string) {
	t.Helper()
	check(t, s.ReleaseForRetry(t.Context(), completion(s.next(t, kind)), registry.Retry{
		NotBefore: registry.Moment{AfterMs: 1}, Failure: &registry.RunFailure{Code: work.FailureHandler, Message: message},
	}))
}

// listed waits until the list has these ids in this order.
func (b *browser) listed(ids ...string) {
	b.t.Helper()
	b.await(fmt.Sprint("the list is ", ids), fmt.Sprintf(`[...document.querySelectorAll('.processes b')].map((b) => b.textContent).join() === %q`, strings.Join(ids, ",")))
}

func testNeedsALook(t *testing.T, s *site, b *browser) {
	s.submit(t, "loan", "loan-refused")
	s.fail(t, "loan-refused", "refused", "the clerk said no")
	s.submit(t, "loan", "loan-crashed")
	s.fail(t, "loan-crashed", work.FailurePanic, "index out of range")
	b.open("")
	b.see("1 job needs attention.")
	b.listed("loan-crashed", "loan-refused")
	b.await("the refusal is only a recent failure", `document.querySelector('[data-key=recent] b').textContent === 'loan-refused'`)
	b.open("process?id=loan-crashed")
	b.repairBy("copy")
	b.see("Creates a copy")
	b.fill("reason", "the bug is fixed")
	b.click("Retry job")
	b.focused("h1", "loan-crashed-retry-1")
	b.open("")
	b.see("Nothing needs attention.")
	b.await("there is no such list", `!document.body.innerText.includes('Needs attention')`)

	for i := range 11 {
		s.submit(t, "loan", fmt.Sprint("loan-", i))
		s.fail(t, fmt.Sprint("loan-", i), work.FailurePanic, "index out of range")
	}
	b.click("and 3 more")
	b.see("11 jobs match")
	b.open("processes?look=1&status=failed&kind=loan")
	b.see("11 jobs match")
	b.await("no action takes other processes than these", `!document.querySelector('.matching button')`)
	b.click("all failed jobs")
	b.see("13 jobs match", "All matching")

	// The retry of a failed copy leads to the original, once that has been continued.
	s.fail(t, "loan-crashed-retry-1", "refused", "the clerk said no")
	_, err := s.ContinueProcess(t.Context(), "loan-crashed", registry.Continuation{})
	check(t, err)
	b.open("process?id=loan-crashed-retry-1")
	b.repairBy("copy")
	b.fill("reason", "try once more")
	b.click("Retry job")
	b.await("the original is shown", `location.href.endsWith('id=loan-crashed')`)
	s.fail(t, "loan-crashed", "refused", "the clerk said no")
}

func testOrders(t *testing.T, s *site, b *browser) {
	s.submit(t, "sort", "b")
	s.failAttempt(t, "sort", "once")
	s.next(t, "sort")
	s.submit(t, "sort", "c")
	s.submit(t, "sort", "a")
	s.fail(t, "c", "no", "")
	b.open("processes?status=any&kind=sort")
	b.listed("a", "c", "b")
	for order, first := range map[string]string{"ended": "c", "duration": "b", "attempts": "b"} {
		b.open("processes?status=any&kind=sort&order=" + order)
		b.await(first+" is first by "+order, fmt.Sprintf(`document.querySelector('.processes b').textContent === %q`, first))
	}
	before, after := time.Now().Add(-time.Hour).UTC().Format(time.RFC3339), time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	for filter, ids := range map[string][]string{
		"last=1h": {"a", "c", "b"}, "last=1h&time=ended": {"c"}, "since=" + after: nil, "until=" + before: nil, "page=of-an-earlier-version": {"a", "c", "b"},
	} {
		b.open("processes?status=any&kind=sort&" + filter)
		b.see("match")
		b.listed(ids...)
	}
	// The form keeps what the address had.
	b.open("processes?status=any&kind=sort&since=" + before + "&until=" + after)
	b.focus("[name=code]")
	b.press("no" + kb.Enter)
	b.listed("c")
	b.await("the address has all filters", fmt.Sprintf(`decodeURIComponent(location.search) === '?status=any&kind=sort&code=no&since=%s&until=%s'`, before, after))
	b.picture()
}

// longID has 480 bytes.
var longID = "begin-" + strings.Repeat("x", 470) + "-end"

func testStrangeIDs(t *testing.T, s *site, b *browser) {
	const turned, kind = "pay-\u202egpj.exe", "odd\u200b"
	const clean = `!/[\u202e\u200b\u0007]/.test(document.title + document.body.outerHTML.replace(/data-key=".*?"/g, '') + [...document.querySelectorAll('input')].map((e) => e.value))`
	s.submit(t, kind, turned, work.Label("team", "a\u202eb"))
	s.failAttempt(t, kind, "bell\a \u202e")
	s.submit(t, kind, longID)
	b.open("processes?kind=" + url.QueryEscape(kind))
	b.see("pay-⟨U+202E⟩gpj.exe", "odd⟨U+200B⟩", "bell⟨U+0007⟩", "x…x", "x-end")
	b.await("no character hides", clean)
	b.picture()
	b.focus("[name=label]")
	b.press("team=a⟨U+202E⟩b" + kb.Enter)
	b.listed("pay-⟨U+202E⟩gpj.exe")

	b.open("process?id=" + url.QueryEscape(turned))
	b.see(`"pay-\u202Egpj.exe"`)
	b.click("Cancel")
	b.see("Cancel pay-⟨U+202E⟩gpj.exe?")
	b.await("no character hides", clean)
	for _, id := range []string{turned, longID} {
		b.open("process?id=" + url.QueryEscape(id))
		b.await("the heading is short", `document.querySelector('h1').textContent.length <= 48`)
		b.focus("#id + button")
		b.press(kb.Enter)
		b.await("it is copied", `document.getElementById('spoken').textContent === 'Copied'`)
		b.focus("#find input")
		b.paste()
		b.await("the whole id was copied", fmt.Sprintf(`document.activeElement.value === %q`, id))
	}
	b.await("the whole id can be read", fmt.Sprintf(`document.getElementById('id').innerText === %q`, longID))
}

func testActivity(t *testing.T, s *site, b *browser) {
	for _, id := range []string{"scan-1", "scan-2", "scan-3"} {
		s.submit(t, "scan", id)
	}
	s.fail(t, "scan-1", "jam", "")
	b.open("processes?kind=scan")
	b.click("Throughput and latency")
	b.click("6 hours")
	b.hear("image", "submitted 3, finished 1, failed 1")
	b.hear("image", "waiting 2 now,")
	b.see("Each point covers 6 min", "has data since", "run time, max")
	b.await("the table has no rows from before the node counted", `[1, 2, 3].includes(document.querySelectorAll('.numbers tbody tr').length)`)
	s.front.stubActivity("scan", "print")
	b.open("activity")
	b.hear("image", "failed 90")
	b.await("each chart is drawn to its top", `[...document.querySelectorAll('.chart > svg')].filter((svg) => svg.getBBox().y === 0 && svg.getBBox().width === 59).length === 8`)
	b.picture()
}

func testAround(t *testing.T, s *site, b *browser) {
	ctx := t.Context()
	check(t, work.SetSchedule(ctx, s, work.ScheduleSpec{Name: "yearly", Times: "0 3 1 7 *", Kind: "tax"}))
	check(t, s.SetLimit(ctx, registry.LimitTarget{Key: "office/", Each: true}, registry.Limit{Running: new(uint64(5))}))
	for i := range 3 {
		s.submit(t, "tax", fmt.Sprint("tax-", i), work.LimitKeys(fmt.Sprint("office/", i%2)))
	}
	s.next(t, "tax")
	b.open("limits")
	b.click("Pause office/")
	b.see("2 matching keys are in use. 1 running job is not affected.")
	b.open("processes?kind=tax")
	b.see("Schedule yearly runs next")
	b.click("Pause kind/tax")
	b.see("2 jobs are waiting. 1 running job is not affected.")
	b.fill("reason", "audit")
	b.click("Pause dispatch")
	b.see("Key kind/tax is paused", "2 jobs are throttled.")
	b.click("Pause yearly")
	b.fill("reason", "new law")
	b.click("Pause schedule")
	b.see("Schedule yearly is paused")
	b.click("Release all matching")
	b.see("released. Each is queued")
	b.press(kb.Escape)

	for i := range 3 {
		s.submit(t, "tax", fmt.Sprint("old-tax-", i))
		s.fail(t, fmt.Sprint("old-tax-", i), "closed", "")
	}
	b.open("processes?kind=tax&status=failed")
	b.click("Continue all matching")
	b.see("3 of 3 continued")
	b.fill("over", "3600000")
	b.fill("reason", "open again")
	b.click("Start")
	b.focused("h1", "Bulk operations")
	for _, address := range []string{"processes?kind=tax", ""} {
		b.open(address)
		b.see("Key kind/tax is paused", "Schedule yearly is paused", "Bulk operation 1 is running")
	}
	b.picture()
	b.click("Pause bulk operation 1")
	b.await("it tells how many are left", `/Leaves [23] jobs unchanged/.test(document.body.innerText)`)
	b.open("process?id=tax-2")
	b.see("Key office/0 has a limit: 1 of 5 running.", "Key kind/tax is paused")
	check(t, work.SetSchedule(ctx, s, work.ScheduleSpec{Name: "july", Times: "TZ=Europe/Berlin 0 3 1 7 *", Kind: "audit"}))
	b.open("schedules")
	b.see("Time zone data")
	b.click("Run yearly")
	b.click("Run schedule")
	b.see("Limits and schedule", "Schedule yearly is paused")
}

func testSomeKinds(t *testing.T, s *site, b *browser) {
	s.submit(t, "own", "own-1")
	for _, method := range []string{"ListLimits", "ListLimitKeys", "ListBulks"} {
		s.front.answers.Store(method, answer(func(string) (int, any) {
			return http.StatusForbidden, map[string]string{"code": "PermissionDenied", "message": "the token is for some kinds"}
		}))
	}
	for address, text := range map[string]string{"": "own\t", "processes?kind=own": "1 job matches", "process?id=own-1": "Queued for the next available worker"} {
		b.open(address)
		b.see(text)
	}
}

func testFailedSearch(_ *testing.T, s *site, b *browser) {
	s.front.reject("SearchProcesses", http.StatusNotImplemented, "Unsupported")
	for _, address := range []string{"", "processes"} {
		b.open(address)
		b.see("Rejected.")
		b.await("it does not say that all is well", `!document.body.innerText.includes('Nothing needs attention')`)
	}
}
