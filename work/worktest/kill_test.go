package worktest_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// bank outlives workers.
type bank struct {
	payments int
	locked   bool
}

// fault is a way to pay that goes wrong when a worker dies.
type fault struct {
	name string
	// pay is called by a handler, which then stores a step. seen is the memory of the
	// worker.
	pay func(b *bank, seen map[string]bool, run *work.Run) error
	// id is that of the job.
	id func() string
	// only is a pattern for the moments to try. At those of found the test must fail
	// and say this.
	only  string
	found []string
	says  string
}

func fixed() string { return "order-1" }

var faults = []fault{
	{"a payment outside of a step", func(b *bank, _ map[string]bool, _ *work.Run) error {
		b.payments++
		return nil
	}, fixed, "", []string{"before_step_email_of_order-1_was_stored", "after_step_email_of_order-1_was_stored", "before_the_result_of_order-1_was_stored"}, "2 payments"},

	{"a payment that only the worker remembers", func(b *bank, seen map[string]bool, run *work.Run) error {
		if !seen[run.ID()] {
			b.payments++
		}
		seen[run.ID()] = true
		return nil
	}, fixed, "after_step", []string{"after_step_email_of_order-1_was_stored"}, "go test -run 'TestKillPoints_FindFaultyHandlers/after_step_email_of_order-1_was_stored$'"},

	{"a payment in the first attempt only", func(b *bank, _ map[string]bool, run *work.Run) error {
		if run.Attempt() == 1 {
			b.payments++
		}
		return nil
	}, fixed, "", []string{"before_the_start_of_order-1_was_stored", "after_the_start_of_order-1_was_stored"}, "0 payments"},

	{"a lock that a dead worker keeps", func(b *bank, _ map[string]bool, _ *work.Run) error {
		if b.locked {
			return work.Snooze(time.Hour)
		}
		b.locked = true
		b.payments++
		return nil
	}, fixed, "before_step", []string{"before_step_email_of_order-1_was_stored"}, "unfinished jobs: order-1"},

	{"a job with another id each time", func(b *bank, _ map[string]bool, _ *work.Run) error {
		b.payments = 1
		return nil
	}, func() string { return strings.ToLower(rand.Text()) }, "before_the_result", []string{""}, "did not reach this kill point"},

	{"a worker that writes too often", func(b *bank, _ map[string]bool, run *work.Run) error {
		for i := range 200 {
			if _, err := work.Do(run.Lease().Context(), run, fmt.Sprint("item ", i), func(context.Context) (any, error) { return nil, nil }); err != nil {
				return err
			}
		}
		b.payments++
		return nil
	}, fixed, "", nil, "the limit is 200"},
}

// test is what an author would write.
func (f fault) test(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		var b bank
		start(func(w *work.Worker, _ work.Registry) {
			seen := make(map[string]bool)
			work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (string, error) {
				if err := f.pay(&b, seen, run); err != nil {
					return "", err
				}
				return work.Do(ctx, run, "email", func(context.Context) (string, error) { return "sent", nil })
			})
		})
		await(t, r, submit(t, r, work.ID(f.id())))
		if b.payments != 1 {
			t.Errorf("%d payments", b.payments)
		}
	})
}

func submit(t *testing.T, r work.Registry, opts ...work.Option) string {
	t.Helper()
	job, err := work.Submit(t.Context(), r, "order", nil, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return job.ID
}

func await(t *testing.T, r work.Registry, id string) {
	t.Helper()
	if _, err := work.Await[any](t.Context(), r, id); err != nil {
		t.Fatal(err)
	}
}

var failedMoment = regexp.MustCompile(`--- FAIL: TestKillPoints_FindFaultyHandlers/(\S+)`)

// TestKillPoints_FindFaultyHandlers runs a test of each fault, which has to fail, in a process of its
// own: this test again.
func TestKillPoints_FindFaultyHandlers(t *testing.T) {
	slowtest.Mark(t)
	const variable = "WORKTEST_FAULT"
	for _, f := range faults {
		if f.name == os.Getenv(variable) {
			f.test(t)
			return
		}
	}
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			command := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestKillPoints_FindFaultyHandlers$/"+f.only)
			command.Env = append(os.Environ(), variable+"="+f.name)
			output, err := command.CombinedOutput()
			if err == nil {
				t.Fatal("it was not found")
			}
			var found []string
			for _, match := range failedMoment.FindAllSubmatch(output, -1) {
				found = append(found, string(match[1]))
			}
			same := slices.EqualFunc(found, f.found, func(got, want string) bool { return want == "" || got == want })
			if !same || !strings.Contains(string(output), f.says) {
				t.Errorf("it was found at %q, want %q and %q:\n%s", found, f.found, f.says, output)
			}
		})
	}
}

// TestKill_WorkerMakesNoFurtherCalls, also if it has two jobs, each with two steps at a time.
func TestKill_WorkerMakesNoFurtherCalls(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		var workers atomic.Int32
		start(func(w *work.Worker, _ work.Registry) {
			me := workers.Add(1)
			act := func() {
				if me != workers.Load() {
					t.Error("a dead worker did something")
				}
			}
			work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (any, error) {
				_, err := work.Map(ctx, run, "parts", []int{1, 2}, 2, func(ctx context.Context, _ int) (any, error) {
					return work.Do(ctx, run, "part", func(ctx context.Context) (any, error) {
						act()
						select {
						case <-time.After(time.Second):
							act()
							return nil, nil
						case <-ctx.Done():
							return nil, ctx.Err()
						}
					})
				})
				time.Sleep(time.Minute) // also when the worker is dead
				return nil, err
			})
		})
		first, second := submit(t, r, work.ID("a")), submit(t, r, work.ID("b"))
		await(t, r, first)
		await(t, r, second)
	}, work.WithConcurrency(2))
}

// TestKill_AtMostOnceJob ends also if its worker died, and is not started again.
// Covers G10.
func TestKill_AtMostOnceJob(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		starts := 0
		start(func(w *work.Worker, _ work.Registry) {
			work.Handle(w, "order", func(context.Context, *work.Run, any) (any, error) { starts++; return nil, nil })
		})
		_, err := work.Await[any](t.Context(), r, submit(t, r, work.Once()))
		var failure *work.Failure
		if err != nil && (!errors.As(err, &failure) || failure.State != registry.StateAbandoned) || err == nil && starts != 1 || starts > 1 {
			t.Errorf("%d starts, %v", starts, err)
		}
	})
}
