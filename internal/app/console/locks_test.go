//go:build slow

package console_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

func TestLocks(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, s.front.URL)
	b.open("locks")
	b.see("No locks", "A lock appears here")
	s.expireLock(t, "locks/free")
	s.expireLock(t, "locks/held")
	s.holdLock(t, "locks/held", "host-a")
	for _, test := range []struct {
		name string
		run  func(*testing.T, *site, *browser)
	}{
		{"no page about jobs has a lock", testJobPagesOmitLocks},
		{"a lock has its own page", testLockPage},
		{"a lock is taken from its holder", testLockEviction},
		{"filter and pages", testLockPages},
		{"a handover is shown in its order", testHandover},
		{"names are shown in full", testLockNames},
		{"a lock that is gone or finished", testLockGone},
		{"a lease is read with a view", testLeaseReadsAskForViews},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.run(t, s, b.in(t))
			b.in(t).fine()
		})
	}
}

func (s *site) holdLock(t *testing.T, name, owner string) {
	t.Helper()
	outcome, err := s.AcquireLock(t.Context(), registry.LockRequest{
		Name: name, Owner: registry.LeaseOwnerIdentity{OwnerID: owner, IncarnationID: "1"}, TTLMs: 3_600_000, WaitMs: registry.MaxLockWaitMs, Register: true,
	})
	if err != nil || outcome.Acquired == nil {
		t.Fatalf("acquiring %s returned %+v, %v", name, outcome, err)
	}
}

// expireLock leaves a free lock whose record has a failed attempt.
func (s *site) expireLock(t *testing.T, name string) {
	t.Helper()
	_, err := s.RegisterProcess(t.Context(), rules.MarkedLockRegistration(name, ""))
	check(t, err)
	_, err = s.ClaimProcessLease(t.Context(), name, registry.LeaseOwnerIdentity{OwnerID: "crashed", IncarnationID: "1"}, 1)
	check(t, err)
	nodetest.Eventually(t, "the lease has expired", func() error {
		record, err := s.GetProcess(t.Context(), name)
		if err == nil && record.Runs.LastFailure == nil {
			return errors.New("it has not")
		}
		return err
	})
}

// showsNoJob fails the test if the page has the words or the color of a running or failing job.
func (b *browser) showsNoJob() {
	b.t.Helper()
	text := evaluate[string](b, `document.querySelector('main').innerText.replace(document.querySelector('.filter')?.innerText, '')`)
	for _, word := range []string{"Running", "running", "Retrying", "retrying", "failed"} {
		if strings.Contains(text, word) {
			b.t.Errorf("the page says %q:\n%s", word, text)
		}
	}
	b.offers("main .alarm, main .failing", "")
	b.await("no mark is red", `!document.querySelector('main .failing')`)
}

func testJobPagesOmitLocks(t *testing.T, s *site, b *browser) {
	_, err := s.AcquireLock(t.Context(), registry.LockRequest{Name: "locks/gpus", Owner: client.LocalOwner("host-a"), TTLMs: 3_600_000, Register: true, Slots: 1, Kind: "email"})
	check(t, err)
	b.open("")
	b.see("Nothing needs attention.", "All queues are empty.")
	addresses := evaluate[[]string](b, `[...document.querySelectorAll('header nav a')].map((a) => a.getAttribute('href'))`)
	if !slices.Contains(addresses, "failures") {
		t.Fatalf("the pages are %q", addresses)
	}
	addresses = append(addresses, "processes?status=any", "processes?look=1", "processes?kind=external", "processes?code=lease_expired")
	for _, address := range addresses {
		if address == "locks" {
			continue
		}
		b.open(address)
		text := evaluate[string](b, `document.querySelector('main').innerText`)
		for _, word := range []string{"locks/", "email", "request failed"} {
			if strings.Contains(text, word) {
				t.Errorf("the page %q says %q:\n%s", address, word, text)
			}
		}
	}

	s.submit(t, "external", "job-of-that-kind")
	s.next(t, "external")
	b.open("")
	b.offers(".work td[data-name]", "1,0,0,0")
	b.open("processes?status=any")
	b.offers(".processes tbody th b", "job-of-that-kind")
}

func testLockPage(_ *testing.T, _ *site, b *browser) {
	b.open("process?id=locks/free")
	b.see("Free", "crashed\n\nLost the lease after under 1 s: it expired")
	b.await("the address is that of the lock", `location.href.endsWith('/ui/lock?name=locks%2Ffree')`)
	b.offers("header [aria-current]", "Locks")
	b.offers(".actions button", "")
	b.showsNoJob()

	b.open("locks")
	b.click("locks/held")
	b.focused("h1", "locks/held")
	b.see("Held by host-a for", "Fencing token", "Waiters\n\nNone.")
	b.showsNoJob()

	b.typeInto("#find input", "locks/gpus/slot-0"+kb.Enter)
	b.focused("h1", "locks/gpus/slot-0")
	b.see("Held by host-a for", "email")
	b.do("go back", chromedp.Evaluate[chromedp.Void]("void history.back()"))
	b.focused("h1", "locks/held")

	b.open("lock?name=job-of-that-kind")
	b.see("Running on")
}

func testLockNames(t *testing.T, s *site, b *browser) {
	long := func(middle string) string { return strings.Repeat("tenant", 8) + middle + strings.Repeat("shard", 8) }
	var texts []string
	for _, middle := range []string{"<i>1</i>", "<i>2</i>"} {
		s.holdLock(t, "long/"+long(middle), long(middle)+"\u202e")
		texts = append(texts, "long/"+long(middle), long(middle)+"⟨U+202E⟩")
	}
	for _, width := range []int64{320, 900, 1280} {
		b.size(width, 900)
		b.open("locks?prefix=long/")
		b.offers(".locks tbody th, .locks td.holder", strings.Join(texts, ","))
		b.await("no text is cut off", `[...document.querySelectorAll('.locks tbody :is(.id, .id a, .holder)')].every((e) => e.scrollWidth <= e.clientWidth)`)
		b.pictureAt(fmt.Sprint("list-", width))
		b.click(texts[0])
		b.focused("h1", texts[0])
		b.see("Held by " + texts[1])
		b.await("the page is as wide as the screen", fmt.Sprint(`document.documentElement.scrollWidth <= `, width))
		b.pictureAt(fmt.Sprint("page-", width))
	}
}

func (b *browser) pictureAt(name string) {
	b.t.Run(name, func(t *testing.T) { b.in(t).picture() })
}

func testLockGone(t *testing.T, s *site, b *browser) {
	b.open("lock?name=locks/gpus")
	b.see("No lock has this name now.")
	b.accessible()
	b.click("List the locks and slots that begin with it")
	b.focused("h1", "Locks")
	b.offers(".locks tbody th", "locks/gpus/slot-0")

	lease, err := client.Lock(t.Context(), s.Client, "retired", time.Hour)
	check(t, err)
	defer lease.Close()
	b.open("lock?name=retired")
	b.see("Held by")
	err = lease.CompleteAndRelease(t.Context(), registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null")})
	check(t, err)
	b.see("This lock is completed, and cannot be acquired")
	b.offers(".actions button", "")
}

func testLockEviction(t *testing.T, s *site, b *browser) {
	const waiter = "<b>host-b</b>"
	var waiting sync.WaitGroup
	t.Cleanup(waiting.Wait)
	waiting.Go(func() {
		if lease, err := client.Lock(t.Context(), s.Client, "locks/held", time.Hour, client.WithOwnerName(waiter)); err == nil {
			<-t.Context().Done()
			lease.Close()
		}
	})
	b.open("locks")
	b.see("1 waiting, next: "+waiter, "host-a")
	b.offers(".locks td.state", "Free,Held,Held")
	b.accessible()
	b.picture()
	for _, address := range []string{"locks", "lock?name=locks/held"} {
		b.size(320, 740)
		b.open(address)
		b.see(waiter)
		b.await("the page is as wide as the screen", `document.documentElement.scrollWidth <= 320`)
		b.accessible()
	}
	b.size(1280, 900)
	b.see("1. "+waiter, "Waiting for")
	b.pictureAt("page")
	b.offers(".actions button", "Take from holder")
	b.click("Take from holder")
	b.see("Take locks/held from host-a?", "The first waiter gets this lock", "host-a may keep acting until a renewal fails")
	b.fill("reason", "its host hangs")
	b.click("Take lock")
	b.see("Held by "+waiter, "host-a\n\nLost the lease", "its host hangs")
	b.showsNoJob()
	b.open("failures")
	b.see("No job is failing.")
}

func testHandover(t *testing.T, s *site, b *browser) {
	const name = "handover"
	s.submit(t, name, name)
	claim, err := s.ClaimProcessLease(t.Context(), name, client.LocalOwner("ann"), 3_600_000)
	check(t, err)
	s.batch(t, []registry.Operation{
		operation.CompleteProcessLease{Completion: registry.ProcessLeaseCompletion{ProcessID: name, LeaseToken: claim.Acquired.LeaseToken}},
		operation.ClaimProcessLease{ProcessID: name, Owner: client.LocalOwner("bob"), TTLMs: 3_600_000},
	})
	b.open("process?id=" + name)
	b.do("open the details", chromedp.Click(chromedp.CSS(".run-details summary")))
	b.see("ann released the lease", "bob acquired the lease")
	text := evaluate[string](b, `document.querySelector('main').innerText`)
	first, release, second := strings.Index(text, "ann acquired"), strings.Index(text, "ann released"), strings.Index(text, "bob acquired")
	if (first < release) != (release < second) {
		t.Errorf("the release is not between the two grants:\n%s", text)
	}
}

func (s *site) registerLocks(t *testing.T, prefix string, count int) {
	t.Helper()
	var operations []registry.Operation
	for i := range count {
		operations = append(operations, operation.RegisterProcess{Registration: rules.MarkedLockRegistration(fmt.Sprintf("%s%06d", prefix, i), "")})
		if len(operations) == registry.MaxBatchOperations || i == count-1 {
			s.batch(t, operations)
			operations = nil
		}
	}
}

func testLockPages(t *testing.T, s *site, b *browser) {
	// One call ends before it has found the held lock.
	s.registerLocks(t, "orders/", registry.MaxPageExamined+20)
	s.holdLock(t, "orders/010019", "host-c")
	b.open("")
	b.shortcut("x")
	b.see("100 locks on this page", "locks/free")
	b.typeInto("[name=prefix]", "orders/"+kb.Enter)
	b.see("orders/000099")
	b.click("Next 100")
	b.see("orders/000100", "orders/000199", "First page")
	b.focus("[name=held]")
	b.press(" ")
	b.await("the count is told", `document.getElementById('spoken').textContent === '1 lock'`)
	b.offers(".locks tbody th, .locks td.holder", "orders/010019,host-c")
	b.typeInto("[name=prefix]", "none"+kb.Enter)
	b.see("No locks")
}

// The leader takes any other read of a lease for that of a client that polls, and leaves a gap in the queue.
func testLeaseReadsAskForViews(t *testing.T, s *site, b *browser) {
	var reads atomic.Int32
	proxy := proxyTo(s.Nodes[0].HTTPAddr())
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path.Base(r.URL.Path) == "GetProcessLease" {
			reads.Add(1)
			if accepted := r.Header.Get(wire.AcceptKey); !strings.Contains(accepted, string(wire.View)) {
				t.Errorf("a read of the lease accepts only %q", accepted)
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	defer front.Close()
	b.base = front.URL
	b.open("lock?name=locks/free")
	b.open("locks")
	if reads.Load() == 0 {
		t.Error("no page has read a lease")
	}
}

func TestLocks_ObserverMayOnlyRead(t *testing.T) {
	t.Parallel()
	s := startTLSSite(t)
	s.holdLock(t, "locks/leader", "host-a")
	b := openBrowser(t, "https://"+s.Nodes[0].HTTPAddr())
	b.logIn(s, "ben", registry.RoleObserver)
	b.click("Locks")
	b.click("locks/leader")
	b.see("Held by host-a", "Waiters\n\nNone.")
	b.offers(".actions button", "")
	b.fine()
}
