//go:build slow

package console_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

// site is a cluster, its console and a client.
type site struct {
	*nodetest.Cluster
	*client.Client
	front *front
}

func startSite(t *testing.T, nodes int, configure ...func(*node.Config)) *site {
	t.Helper()
	prereqtest.Chromium(t)
	cluster := nodetest.Start(t, nodes, func(c *node.Config) {
		c.HTTPAddr = "127.0.0.1:0"
		for _, change := range configure {
			change(c)
		}
	})
	c, err := client.Dial(cluster.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return &site{cluster, c, startFront(t, cluster.Nodes[0].HTTPAddr())}
}

// TestConsole goes through the console as a person would, in one browser on one
// cluster. Later subtests find what earlier ones left.
func TestConsole(t *testing.T) {
	t.Parallel()
	s := startSite(t, 3)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	for _, test := range []struct {
		name string
		run  func(*testing.T, *site, *browser)
	}{
		{"an empty cluster needs nobody", testEmpty},
		{"a busy cluster shows what needs attention, work and nodes", testBusy},
		{"processes are found by filter, page by page", testFilter},
		{"a process is a timeline that goes on by itself", testTimeline},
		{"an operator acts, and says why", testActions},
		{"schedules are paused, resumed and run", testSchedules},
		{"keys are seen, paused and resumed", testLimits},
		{"failed jobs go on, one or all that match", testRepairs},
		{"everything can be reached by keys", testKeys},
		{"text of others stays text", testText},
		{"without a majority the page says so, and shows what is known", testBroken},
	} {
		if !t.Run(test.name, func(t *testing.T) {
			test.run(t, s, b.in(t))
			b.in(t).fine()
		}) {
			return // the later ones go on from here
		}
	}
}

func testEmpty(t *testing.T, _ *site, b *browser) {
	b.open("")
	b.see("Nothing needs attention.", "All 3 nodes are up", "All queues are empty.")
	b.picture()
}

const kinds = 4

// seed registers some hundred processes of four kinds.
func (s *site) seed(t *testing.T) {
	t.Helper()
	for kind := range kinds {
		var operations []registry.Operation
		for i := range 160 {
			if len(operations) == registry.MaxBatchOperations {
				s.batch(t, operations)
				operations = nil
			}
			operations = append(operations, operation.RegisterProcess{Registration: registry.ProcessRegistration{
				ID: fmt.Sprintf("%s-%03d", kindName(kind), i), Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: kindName(kind)},
				Input:  registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`{"to":"ann@example.com"}`)},
				Policy: registry.ProcessPolicy{Labels: []registry.Label{{Key: "team", Value: fmt.Sprint(i % 3)}}},
			}})
		}
		s.batch(t, operations)
	}
}

func (s *site) batch(t *testing.T, operations []registry.Operation) {
	t.Helper()
	if _, err := s.Batch(t.Context(), operations); err != nil {
		t.Fatal(err)
	}
}

func kindName(i int) string { return []string{"email", "invoice", "report", "thumbnail"}[i] }

var worker = registry.LeaseOwnerIdentity{OwnerID: "worker-7", IncarnationID: "1"}

// next leases the next process of a kind.
func (s *site) next(t *testing.T, kind string) registry.ClaimedProcess {
	t.Helper()
	var claims []registry.ClaimedProcess
	nodetest.Eventually(t, "a process of "+kind+" is ready", func() (err error) {
		claims, err = s.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: worker, TTLMs: 3_600_000, Limit: 1, Kinds: []string{kind}})
		if err == nil && len(claims) == 0 {
			return errors.New("none is")
		}
		return err
	})
	return claims[0]
}

func completion(c registry.ClaimedProcess) registry.ProcessLeaseCompletion {
	return registry.ProcessLeaseCompletion{ProcessID: c.Record.ID, LeaseToken: c.Lease.LeaseToken}
}

func testBusy(t *testing.T, s *site, b *browser) {
	s.seed(t)
	s.next(t, "email")
	failed := s.next(t, "invoice")
	if err := s.ReleaseForRetry(t.Context(), completion(failed), registry.Retry{
		NotBefore: registry.Moment{AfterMs: 3_600_000}, Failure: &registry.RunFailure{Code: "card", Message: "the bank refused the card"},
	}); err != nil {
		t.Fatal(err)
	}
	b.see("Nothing needs attention.", "thumbnail", "159") // one failed attempt is no reason
	b.await("a narrow window labels the counts like the columns", `[...document.querySelectorAll('.work td[data-name]')].every((cell) =>
		cell.dataset.name === cell.closest('table').rows[0].cells[cell.cellIndex].textContent.toLowerCase())`)
	s.fail(t, "report-000", work.FailureHandler, "the printer is out of paper")
	b.see("1 job needs attention.", "report-000", "out of paper")
	b.picture()
}

func testFilter(t *testing.T, s *site, b *browser) {
	b.open("processes?kind=email")
	b.see("160 jobs match", "email-159", "email-060")
	b.click("Next 100")
	b.see("email-000")
	b.await("only the rest is shown", `document.querySelectorAll('.processes tbody tr').length === 60`)
	b.open("processes?id=thumbnail-15")
	b.see("thumbnail-150")
	b.await("only these are shown", `document.querySelectorAll('.processes tbody tr').length === 10`)
	b.open("processes?owner=worker-7")
	b.await("only what the worker has is shown", `document.querySelectorAll('.processes tbody tr').length === 1`)
	b.open("processes?code=card")
	b.see("invoice-000")
	b.await("only what failed with the code is shown", `document.querySelectorAll('.processes tbody tr').length === 1`)
	b.open("processes?kind=report&label=team%3D2")
	b.see("report-002", "report-158")
	b.await("only this label is shown", `document.querySelectorAll('.processes tbody tr').length === 53`)
	b.picture()
}

func testTimeline(t *testing.T, s *site, b *browser) {
	ctx := t.Context()
	job, err := work.Submit(ctx, s, "trip", map[string]string{"to": "Lisbon"}, work.ID("trip-1"))
	if err != nil {
		t.Fatal(err)
	}
	b.open("process?id=" + job.ID)
	b.openDetails()
	b.see("Queued for the next available worker", "Registered", "Lisbon")
	claimed := s.next(t, "trip")
	b.see("Running on worker-7", fmt.Sprint("token ", claimed.Lease.FencingToken))
	if _, err := s.AppendEvent(ctx, job.ID, registry.ProcessEventAppendRequest{EventType: work.EventStep, Payload: registry.JSON(`{"name":"book","value":214}`)}, nil); err != nil {
		t.Fatal(err)
	}
	b.clickRow("book, step, completed")
	b.panelHas("214")
	if err := s.Park(ctx, completion(claimed), registry.Parking{EventTypes: []string{work.EventSignal}, AfterSequence: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := work.Submit(ctx, s, "email", 1, work.ID("trip-1-mail"), work.CausedBy(job.ID)); err != nil {
		t.Fatal(err)
	}
	b.see("Waiting for a signal", "worker-7 released the lease", "Started child trip-1-mail")
	b.picture()
}

func testActions(t *testing.T, s *site, b *browser) {
	ctx := t.Context()
	// The process of the test before waits for a signal.
	b.open("process?id=trip-1")
	b.click("Signal")
	b.fill("name", "approve")
	b.fill("reason", "the budget allows it")
	b.picture()
	b.click("Send")
	b.hear("treeitem", "approve, signal")
	b.openDetails()
	b.see("Queued for the next available worker")
	claimed := s.next(t, "trip")
	b.see("Running on worker-7")
	b.click("Take from worker")
	b.see("worker-7 may keep acting until a renewal fails")
	b.fill("reason", "its host hangs")
	b.click("Take job")
	b.see("worker-7 failed after", "its host hangs")
	if lease, err := s.GetProcessLease(ctx, claimed.Record.ID); err != nil || lease != nil {
		t.Errorf("the lease is %+v, %v", lease, err)
	}
	b.click("Cancel")
	b.fill("reason", "the trip is off")
	b.click("Cancel job")
	b.see("Cancelled", "the trip is off")
	b.repairBy("copy")
	b.click(copyAgain)
	b.fill("reason", "the trip is on")
	b.click("Retry job")
	b.see("Caused by\ntrip-1")
	b.openDetails()
	b.see("the trip is on", "Queued for the next available worker")
	b.open("process?id=trip-1")
	b.repairBy("copy")
	b.fill("reason", "a second click")
	b.click("Retry job")
	b.see("Caused by\ntrip-1")
	b.openDetails()
	b.see("the trip is on")
	retries := registry.ProcessListFilter{CausedBy: "trip-1", IDPrefix: "trip-1-retry-"}
	page, err := s.ListProcesses(ctx, retries, registry.PageRequest{})
	if err != nil || len(page.Items) != 1 {
		t.Fatalf("it was run again as %+v, %v", page.Items, err)
	}
	first, again := claimed.Record.ProcessRegistration, page.Items[0].ProcessRegistration
	first.ID, first.Provenance = again.ID, again.Provenance
	was, wasErr := registry.MarshalJSONText(first)
	is, isErr := registry.MarshalJSONText(again)
	if wasErr != nil || isErr != nil || !registry.EqualJSON(was, is) {
		t.Errorf("it was registered as\n%s, and run again as\n%s", was, is)
	}
	b.open("process?id=invoice-000")
	b.see("Retrying in")
	b.click("Release")
	b.fill("reason", "there is a new card")
	b.click("Release process")
	b.openDetails()
	b.see("Resumed", "there is a new card", "Queued for the next available worker")
}

func testSchedules(t *testing.T, s *site, b *browser) {
	b.open("schedules")
	b.see("No schedules.")
	for _, spec := range []work.ScheduleSpec{
		{Name: "nightly", Times: "0 3 * * *", Kind: "report", Input: "yesterday"},
		{Name: "mondays", Times: "TZ=Europe/Berlin 30 7 * * 1", Kind: "email"},
	} {
		if err := work.SetSchedule(registry.WithAuthor(t.Context(), "ann@laptop"), s, spec); err != nil {
			t.Fatal(err)
		}
	}
	b.see("nightly", "0 3 * * *", "mondays", "ann@laptop (unverified)")
	b.click("Pause")
	b.fill("reason", "month end")
	b.click("Pause schedule")
	b.see("1 schedule is paused.", "paused by console (unverified): month end")
	b.picture()
	b.click("Resume")
	b.click("Resume schedule")
	b.await("nothing is paused", `!document.querySelector('main').textContent.includes('paused')`)
	b.click("Run")
	b.click("Run schedule")
	b.see("-by-hand-", "Queued for the next available worker")
}

func testLimits(t *testing.T, s *site, b *browser) {
	b.open("limits")
	b.see("Nothing to show.")
	limit := registry.Limit{Running: new(uint64(1)), Starts: 600, PerMs: 90_000, Unfinished: new(uint64(70)), Bytes: new(uint64(1 << 20))}
	if err := s.SetLimit(t.Context(), registry.LimitTarget{Key: "customer/", Each: true}, limit); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"summary-1", "summary-2"} {
		if _, err := work.Submit(t.Context(), s, "summary", id, work.ID(id), work.LimitKeys("customer/ann")); err != nil {
			t.Fatal(err)
		}
	}
	s.next(t, "summary")
	b.see("per key", "at most 600 per 90 s", "at most 70", "at most 1.0 MiB")
	b.open("process?id=summary-2")
	b.see("Throttled by customer/ann")
	b.open("limits?prefix=customer/")
	b.see("1 of 1", "1, the oldest for", "2 of 70", "KiB of 1.0 MiB")
	b.click("Pause")
	b.see("1 running job is not affected.")
	b.fill("reason", "unpaid")
	b.click("Pause dispatch")
	b.see("Paused by console (unverified)", "unpaid")
	b.picture()
	b.open("")
	b.see("customer/ann is paused by", "1 throttled")
	b.open("limits")
	b.click("Resume")
	b.click("Resume dispatch")
	b.await("the pause is gone", `!document.body.innerText.includes('unpaid')`)
}

func testRepairs(t *testing.T, s *site, b *browser) {
	for id, option := range map[string]work.Option{"fax-1": work.Priority(0), "fax-2": work.Priority(0), "fax-3": work.Priority(0), "fax-4": work.Once()} {
		if _, err := work.Submit(t.Context(), s, "fax", id, work.ID(id), option); err != nil {
			t.Fatal(err)
		}
		if err := work.Cancel(t.Context(), s, id, "by mistake"); err != nil {
			t.Fatal(err)
		}
	}
	b.open("process?id=fax-1")
	b.click("Repair")
	b.see("It keeps its ID")
	b.fill("reason", "it is needed")
	b.click("Continue job")
	b.openDetails()
	b.see("Generation finished as cancelled", "continued it", "it is needed", "Queued for the next available worker")
	b.open("processes?status=cancelled&kind=fax")
	b.click("Continue")
	b.see("2 of 3 continued, 1 rejected (at-most-once work would run again)", "3 × fax: cancelled")
	b.fill("reason", "all are needed")
	b.click("Start")
	b.see("Bulk operation 1", "done", "2 of 3 continued", "all are needed")
	b.open("bulks?id=1")
	b.see("fax-4: at-most-once work would run again")
	b.picture()
}

func testKeys(t *testing.T, _ *site, b *browser) {
	b.open("")
	b.shortcut("/")
	b.press("invoice-000" + kb.Enter)
	b.await("the process is shown", `document.querySelector('h1').textContent === 'invoice-000'`)
	b.shortcut("p")
	b.see("More filters")
	b.await("rows are shown", `document.querySelectorAll('.processes tbody tr').length > 1`)
	b.shortcut("j")
	b.shortcut("j")
	b.focused(".processes tr:nth-child(2) a", "fax-")
	b.press(kb.Enter)
	b.focused("h1", "fax-")
	b.shortcut("?")
	b.see("next row")
	b.press(kb.Escape)
	b.await("the keys are closed", `!document.querySelector('dialog')`)
	b.do("go back", chromedp.Evaluate[chromedp.Void]("void history.back()"))
	b.see("More filters")
}

func testText(t *testing.T, s *site, b *browser) {
	const evil = `<img src=x onerror=alert(1)>`
	if _, err := s.RegisterProcess(t.Context(), registry.ProcessRegistration{
		ID: evil, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "<b>bold</b>"},
		Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`"</pre><script>alert(2)</script>"`)},
	}); err != nil {
		t.Fatal(err)
	}
	b.open("process?id=%3Cimg%20src%3Dx%20onerror%3Dalert(1)%3E")
	b.see(evil, "<b>bold</b>", "<script>alert(2)</script>")
	b.await("nothing became HTML", `!document.querySelector('main img, main script')`)
}

func testBroken(t *testing.T, s *site, b *browser) {
	b.open("")
	b.see("All 3 nodes are up")
	s.Stop(1)
	b.see("n2 is unreachable.")
	for _, address := range []string{"nodes", ""} {
		b.open(address)
		b.see("n2 unreachable: ")
		b.await("the error has no text of gRPC", `!/call node|rpc error|desc =|transport:/.test(document.body.innerText)`)
		b.pictureAt("one node is down" + address)
	}
	s.Stop(2)
	b.see("No leader.")
	b.picture()
	b.open("process?id=invoice-000")
	b.see("the bank refused the card", "may be stale")
}

// newAuthority returns a function that issues certificates for 127.0.0.1.
func newAuthority(t *testing.T) func(name, role string) certs.Files {
	t.Helper()
	authority, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name+".pem") }
	if err := authority.Pair().Create(file("ca"), file("ca-key")); err != nil {
		t.Fatal(err)
	}
	return func(name, role string) certs.Files {
		files := certs.Files{CA: file("ca"), Cert: file(name), Key: file(name + "-key")}
		pair, err := authority.Issue(certs.Subject{Name: name, Role: role}, []string{"127.0.0.1"}, 365*24*time.Hour)
		if err == nil {
			err = pair.Create(files.Cert, files.Key)
		}
		if err != nil {
			t.Fatal(err)
		}
		return files
	}
}

// startTLSSite starts a node with certificates. Its client is the operator ann.
func startTLSSite(t *testing.T, configure ...func(*node.Config)) *site {
	t.Helper()
	prereqtest.Chromium(t)
	issue := newAuthority(t)
	cluster := nodetest.Start(t, 1, func(c *node.Config) {
		c.HTTPAddr, c.TLS = "127.0.0.1:0", issue(c.ID, certs.RoleNode)
		for _, change := range configure {
			change(c)
		}
	})
	operator, err := client.Dial(cluster.Addrs(), client.WithRetryTimeout(nodetest.Patience), client.WithTLS(client.TLSFiles(issue("ann", certs.RoleOperator))))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { operator.Close() })
	return &site{cluster, operator, nil}
}

// TestLogIn runs a node with certificates, which answers only those whom it knows.
func TestLogIn(t *testing.T) {
	t.Parallel()
	s := startTLSSite(t)
	operator := s.Client
	secret, token, err := operator.CreateToken(t.Context(), registry.TokenRequest{Name: "ben", Role: registry.RoleObserver, TTLMs: 3_600_000})
	if err != nil {
		t.Fatal(err)
	}

	b := openBrowser(t, "https://"+s.Nodes[0].HTTPAddr())
	b.open("")
	b.see("Authentication required", "holdfast token create")
	b.do("read a journal without a token", chromedp.Evaluate[chromedp.Void](`void fetch('journal/EventsAfter', {
		method: 'POST', headers: { 'Content-Type': 'application/json' }, body: '{"process_id":"p"}' }).then((response) => { window.journalStatus = response.status })`))
	b.await("the journal needs a token too", "window.journalStatus === 401")
	b.press("guessed" + kb.Enter)
	b.see("Invalid token")
	b.accessible()
	b.picture()
	b.press(secret + kb.Enter)
	b.see("Nothing needs attention.")
	b.open("nodes")
	b.see("n1 is the leader.") // the token is still known
	_, err = work.Submit(t.Context(), operator, "trip", 1, work.ID("trip-1"))
	check(t, err)
	b.open("process?id=trip-1")
	b.openDetails()
	b.see("Registered")
	if err := operator.RevokeToken(t.Context(), token.ID); err != nil {
		t.Fatal(err)
	}
	b.see("Authentication required")

	// A token for some kinds can follow a parent whose child has another kind.
	s.submit(t, "hotel", "hotel-1")
	record(t, s, "trip-1", journal.Entry{Kind: journal.KindSpawn, Path: "room", Child: "hotel-1", JobKind: "hotel"})
	secret, _, err = operator.CreateToken(t.Context(), registry.TokenRequest{Name: "cy", Role: registry.RoleApp, Kinds: []string{"trip"}, TTLMs: 3_600_000})
	check(t, err)
	b.press(secret + kb.Enter)
	b.outlined("trip-1 .room")
	s.fail(t, "trip-1", "full", "no rooms left")
	b.see("no rooms left")
	b.await("the child is not shown as deleted or as an error", `!document.querySelector('.waterfall .deleted, .waterfall [role=status].alarm')`)

	// The overview shows a narrow role what it may see.
	for text, request := range map[string]registry.TokenRequest{
		"All queues are empty.": {Role: registry.RoleObserver, KindPrefixes: []string{"tr"}}, // but for hotel-1
		"The cluster is up.":    {Role: registry.RoleMonitor},
	} {
		request.Name, request.TTLMs = request.Role.String(), 3_600_000
		secret, _, err = operator.CreateToken(t.Context(), request)
		check(t, err)
		b.do("log out", chromedp.Evaluate[chromedp.Void](`document.getElementById('leave').click()`))
		b.open("")
		b.see("Authentication required")
		b.press(secret + kb.Enter)
		b.see(text)
		if request.Role == registry.RoleMonitor {
			b.open("activity")
			b.see("may not call Activity")
		}
	}
	b.fine()
}
