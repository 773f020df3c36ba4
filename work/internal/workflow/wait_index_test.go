package workflow_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/work"
)

// serveTimedChildren runs children that succeed or fail after the duration in their input.
func (x *fixture) serveTimedChildren() {
	x.startWorker(func(w *work.Worker) {
		for kind, err := range map[string]error{"succeeds": nil, "fails": work.Fail("down", nil)} {
			work.Handle(w, kind, func(_ context.Context, _ *work.Run, d time.Duration) (any, error) {
				time.Sleep(d)
				return nil, err
			})
		}
	}, work.WithConcurrency(1000))
}

// readyAfter returns one of several shapes of waits, and sends the signal that it needs.
func (x *fixture) readyAfter(d time.Duration, shape int) program {
	name := d.String()
	time.AfterFunc(d, func() { _ = work.Signal(x.Context(), x.r, x.id, name, nil) }) // the last one may come too late
	return func(ctx context.Context, f *flow) error {
		signal := func(name string) *work.Future[any] { return work.OnSignal[any](ctx, f.run, name) }
		timer := func(d time.Duration) *work.Future[time.Time] {
			return work.Timer(ctx, f.run, fmt.Sprint("timer ", d), d)
		}
		child := func(kind string, d time.Duration) *work.Future[any] {
			return work.Spawn[any](ctx, f.run, kind, kind, d)
		}
		shapes := []func() work.Awaitable{
			func() work.Awaitable { return timer(d) },
			func() work.Awaitable { return signal(name) },
			func() work.Awaitable { return child("succeeds", d) },
			func() work.Awaitable { return work.Join(ctx, timer(d), timer(d/2)) },
			func() work.Awaitable { return work.Join(ctx, signal(name), child("succeeds", d/2)) },
			func() work.Awaitable { return work.Join(ctx, signal("never"), child("fails", d)) },
			func() work.Awaitable { return work.Settle(ctx, child("fails", d/2), child("succeeds", d)) },
			func() work.Awaitable { return work.QuestionWith[any](ctx, f.run, "expires", d, work.Prompt{}) },
			func() work.Awaitable {
				return work.Join(ctx, signal(name), work.Go(ctx, f.run, child("succeeds", d/2).Await))
			},
		}
		_, err := work.Select(ctx, shapes[shape%len(shapes)](), timer(d+time.Second))
		f.note(name)
		return err
	}
}

func TestManyWaits_EndInTheOrderOfTheirReadiness(t *testing.T) {
	for _, mode := range []string{"idle", "kept", "beside_a_step", "after_an_outage"} {
		inBubble(t, mode, func(x *fixture) {
			const count = 90
			seed := rand.Uint64()
			x.Log("seed", seed)
			items := make([]program, count)
			var want []string
			order := rand.New(rand.NewPCG(seed, 0)).Perm(count)
			// A Join with a branch asks for its signal only after the branch's child. After an outage, a later
			// child would share that child's write and overtake the signal, unless a timer ends the write first.
			timer := slices.Index(order, 0)
			order[0], order[timer] = order[timer], order[0]
			for rank, i := range order {
				d := 2*time.Second + time.Duration(rank)*30*time.Millisecond
				items[i] = x.readyAfter(d, i)
				want = append(want, d.String())
			}
			p := mapOver(count, items...)
			if mode == "beside_a_step" { // no suspension then looks at all waits
				p = beside(step("stalls", stalls), p)
			}
			x.serveTimedChildren()
			var options []work.HandlerOption
			if mode == "kept" {
				options = append(options, work.KeepInMemory())
			}
			x.submit()
			stop := x.serve(p, options...)
			if mode == "after_an_outage" {
				x.awaitSuspension()
				stop()
				time.Sleep(10 * time.Second)
				x.serve(p)
			}
			x.completes(strings.Join(want, " "))
		})
	}
}

func TestManyWaits_SurviveTheTurnsOfAnotherWorker(t *testing.T) {
	inBubble(t, "signals", func(x *fixture) {
		k := x.startKeeper(mapOver(50, numbered(50, receive)...))
		x.send("x")
		var sent []string
		send := func(count int) {
			for range count {
				name := fmt.Sprint("a", 49-len(sent))
				sent = append(sent, name)
				x.signal(name, 0) // which is skipped
				x.signal(name, name)
				x.awaitSuspension()
			}
		}
		send(10)
		k.elsewhere(func() { send(10) })
		send(30)
		k.ends("1 2 "+strings.Join(sent, " ")+" x", 0, 0)
	})
}

// Every look at a wait or an entry allocates, so the bytes stand in for CPU time.
func TestLongWorkflows_CostLinearly(t *testing.T) {
	slowtest.Mark(t)
	wide := func(count int, item func(ctx context.Context, f *flow, i int) error) program {
		items := make([]program, count)
		for i := range items {
			items[i] = func(ctx context.Context, f *flow) error { return item(ctx, f, i) }
		}
		return mapOver(count, items...)
	}
	for name, start := range map[string]func(x *fixture, count int){
		"signals_of_one_name": func(x *fixture, count int) {
			for i := range count {
				if i == count/2 {
					x.signal("go", "is skipped")
				}
				x.signal("go", i)
			}
			x.serve(wide(count, func(ctx context.Context, f *flow, i int) error {
				got, err := work.OnSignal[int](ctx, f.run, "go").Await(ctx)
				x.equal("the signal", got, fmt.Sprint(i))
				return err
			}))
		},
		"staggered_timers": func(x *fixture, count int) {
			x.serve(wide(count, func(ctx context.Context, f *flow, i int) error {
				return sleep("t", time.Duration(i)*time.Millisecond)(ctx, f)
			}))
		},
		"kept_with_a_timer_for_each_attempt": func(x *fixture, count int) {
			x.serve(wide(count, func(ctx context.Context, f *flow, i int) error {
				return sleep("t", time.Duration(i)*time.Second)(ctx, f)
			}), work.KeepInMemory())
		},
		"staggered_children": func(x *fixture, count int) {
			x.serveTimedChildren()
			x.serve(wide(count, func(ctx context.Context, f *flow, i int) error {
				return errOf(work.Spawn[any](ctx, f.run, "c", "succeeds", time.Duration(i)*5*time.Millisecond).Await(ctx))
			}))
		},
		"group_of_signals": func(x *fixture, count int) {
			for i := range 3 * count { // enough for several writes
				x.signal("go", i)
			}
			x.serve(func(ctx context.Context, f *flow) error {
				var members []*work.Future[int]
				for i := range 3 * count {
					members = append(members, work.OnSignal[int](work.Scope(ctx, fmt.Sprint(i)), f.run, "go"))
				}
				values, err := work.All(ctx, members...)
				for i, got := range values {
					x.equal("the signal", got, fmt.Sprint(i))
				}
				return err
			})
		},
		"kept_loop": func(x *fixture, count int) { x.serve(timerLoop(count, new(atomic.Int32)), work.KeepInMemory()) },
	} {
		cost := func(count int) float64 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			inBubble(t, fmt.Sprint(name, "/", count), func(x *fixture) {
				x.submit()
				start(x, count)
				x.must(errOf(work.Await[string](x.Context(), x.r, x.id))) // a status would read the whole journal
			})
			runtime.ReadMemStats(&after)
			return float64(after.TotalAlloc - before.TotalAlloc)
		}
		if growth := cost(600) / cost(150); growth > 5.5 {
			t.Errorf("%s: four times the waits allocate %.1f times as much", name, growth)
		}
	}
}
