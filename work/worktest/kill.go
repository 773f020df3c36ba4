package worktest

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// Start starts the worker of a [RunWithKills] test, with the handlers that setup registers.
// Handlers that call the registry, for example to submit other jobs, must use r.
type Start func(setup func(w *work.Worker, r work.Registry))

// The limits of RunWithKills: the number of writes by the worker, and the fake time per run, which
// is a day plus an hour to retry the killed attempt.
const (
	maxWrites = 200
	maxTime   = 25 * time.Hour
)

// RunWithKills is a crash test: it finds side effects that are duplicated or lost when a worker
// dies. It first runs test as [Run] does, and then once for each kill point: just before and just
// after each of the worker's writes. At that point the worker is killed, its lease expires, and a
// second worker takes over. The test's assertions must hold in every run:
//
//	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
//		bank := &fakeBank{}
//		start(func(w *work.Worker, r work.Registry) { handleOrders(w, r, bank) })
//		job, err := work.Submit(t.Context(), r, "order", Order{Item: "tea"}, work.ID("order-1"))
//		…
//		_, err = work.Await[Receipt](t.Context(), r, job.ID)
//		…
//		if bank.payments != 1 {
//			t.Errorf("%d payments", bank.payments)
//		}
//	})
//
// Each kill point is a subtest, such as "after step charge of order-1 was stored". A write that
// recurs in one generation, such as progress, is a kill point only the first time. After a continue
// or a restart, the job is called "generation 2 of order-1". Suspensions and retries are not
// kill points, because the handler restarts after them in every run. Each call has its own kill
// points, even if it shares a write with others. The child "pay" of the job order-1 is called
// "order-1>pay".
//
// The test must call start once. Each of the two workers calls setup, which plays the role of main:
// whatever it creates is lost with the worker. Create external systems, such as the bank above, in
// the test before calling start.
//
// A killed worker has no further effect. The write at which it dies blocks until the test is over,
// so a mutex held across that write stays locked. The contexts of its other handlers are canceled
// and their calls fail, so handlers must return errors rather than report them to t. Because
// workers die only at writes, the code between two writes runs completely or not at all.
//
// The worker must make the same writes in every run, so its concurrency is 1 unless opts override
// that. Give jobs fixed or generated IDs, and wait for every job that the test starts. A run is
// limited to 200 writes and one day of fake time, not counting the timers that [work.Await] skips.
// The killed attempt counts as failed, and its job is retried after 30 seconds.
func RunWithKills(t *testing.T, test func(t *testing.T, r work.Registry, start Start), opts ...work.WorkerOption) {
	t.Helper()
	whole := try(t, "", test, opts)
	switch writes := len(whole.moments) / 2; {
	case writes == 0:
		t.Fatal("the worker made no writes, so there are no kill points: call start, submit a job, and wait for it to finish")
	case writes > maxWrites:
		t.Fatalf("the worker made %d writes, and the limit is %d because the test runs twice per write: submit fewer jobs", writes, maxWrites)
	}
	for _, moment := range whole.moments {
		t.Run(moment, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Logf("to rerun this kill point: go test -run '%s'", patternOf(t.Name()))
				}
			}()
			if !try(t, moment, test, opts).killed {
				t.Error("the worker did not reach this kill point in this run: give jobs fixed or generated IDs, and wait for every job that the test starts")
			}
		})
	}
}

// patternOf returns a -run pattern for a test name that is safe inside single quotes.
func patternOf(name string) string {
	return strings.ReplaceAll(regexp.QuoteMeta(name), "'", ".") + "$"
}
