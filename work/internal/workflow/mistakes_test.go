package workflow_test

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// here returns the run, and records its caller's line as the one that the error has to name.
func (f *flow) here() *work.Run {
	_, file, line, _ := runtime.Caller(1)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.line = fmt.Sprintf("%s:%d", file, line)
	return f.run
}

func (x *fixture) markedLine() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.line
}

// forbidden is the function of a step that must not start.
func (f *flow) forbidden(context.Context) (any, error) {
	f.Error("the step of a mistaken call has run")
	return nil, nil
}

// mistake is workflow code that ignores its error, with a part of the expected message.
type mistake struct {
	advice string
	code   func(ctx context.Context, f *flow)
}

func (m mistake) program(ctx context.Context, f *flow) error {
	m.code(ctx, f)
	return f.step(ctx, "after", works)
}

func TestMistake_AfterTheJobHasFinished(t *testing.T) {
	inBubble(t, "is_logged", func(x *fixture) {
		finished, errs := make(chan struct{}), make(chan error)
		x.start(func(ctx context.Context, f *flow) error {
			go func() {
				<-finished
				errs <- errOf(work.Do(ctx, f.here(), "a", f.forbidden))
			}()
			return nil
		})
		x.completes("")
		close(finished)
		x.contains(<-errs, "work.Go")
		x.hasLogged(x.markedLine())
	})
}

func TestMistake_EndsTheAttempt(t *testing.T) {
	for name, m := range map[string]mistake{
		"native_goroutine": {"work.Go", func(ctx context.Context, f *flow) {
			var group sync.WaitGroup
			group.Go(func() { _, _ = work.Do(ctx, f.here(), "a", f.forbidden) })
			group.Wait()
		}},
		"errgroup": {"work.Go", func(ctx context.Context, f *flow) {
			group, ctx := errgroup.WithContext(ctx)
			group.Go(func() error { return errOf(work.Do(ctx, f.here(), "a", f.forbidden)) })
			_ = group.Wait()
		}},
		"goroutines_with_semaphore": {"work.Map", func(ctx context.Context, f *flow) {
			slots := make(chan struct{}, 3)
			var group sync.WaitGroup
			for i := range 24 {
				group.Go(func() {
					slots <- struct{}{}
					_, _ = work.Do(ctx, f.here(), fmt.Sprint(i), f.forbidden)
					<-slots
				})
			}
			group.Wait()
		}},
		"go_statement": {"work.Go", func(ctx context.Context, f *flow) {
			go work.Do(ctx, f.here(), "a", f.forbidden)
			time.Sleep(time.Millisecond) // the fake clock advances once that goroutine has exited
		}},
		"await_in_goroutine": {"work.Go", func(ctx context.Context, f *flow) {
			timer := work.Timer(ctx, f.run, "a", time.Second)
			var group sync.WaitGroup
			group.Go(func() { _, _ = f.here(), errOf(timer.Await(ctx)) })
			group.Wait()
		}},
		"native_deadline": {"work.WithTimeout", func(ctx context.Context, f *flow) {
			defer func() { _ = recover() }()
			ctx, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			_, _ = work.Do(ctx, f.here(), "a", f.forbidden)
		}},
		"blocked_channel": {"work.Select", func(ctx context.Context, f *flow) {
			_, _ = f.here(), <-ctx.Done()
		}},
		"branches_await_each_other": {"nothing can wake", func(ctx context.Context, f *flow) {
			var self *work.Future[string]
			self = f.branch(ctx, func(ctx context.Context, f *flow) error { return f.take(ctx, self) })
			_ = f.take(ctx, self)
		}},
	} {
		inBubble(t, name, func(x *fixture) {
			stop := x.start(sequence(step("before", works), m.program))
			message := x.failsAttempt(work.FailureNotDeterministic)
			x.contains(message, x.markedLine(), m.advice)
			stop()
			x.hasRun("before")
			x.serve(sequence(step("before", works), step("corrected", works)))
			x.completes("")
			x.hasRun("corrected")
		})
		if name == "blocked_channel" { // a plain handler may block
			continue
		}
		// A retry would repeat the handler's own I/O.
		inBubble(t, name+"_fails_a_plain_job", func(x *fixture) {
			stop := x.startPlain(sequence(step("before", works), m.program))
			x.awaitEnd()
			x.fails(work.FailureInvalidStep, x.markedLine(), m.advice)
			stop()
			x.hasRun("before")
			x.must(x.continueJob(registry.Continuation{}))
			x.servePlain(sequence(step("before", works), step("corrected", works)))
			x.completes("")
			x.hasRun("corrected")
		})
	}
}

// No stack shows what has canceled a context, so the error names the latest call instead of a line.
func TestMistake_CancelFromOutside(t *testing.T) {
	inBubble(t, "step", func(x *fixture) {
		stop := x.start(func(ctx context.Context, f *flow) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return f.step(ctx, "a", func(context.Context, *flow) error {
				cancel()
				return nil
			})
		})
		x.fails(work.FailureInvalidStep, `after its call "a"`, "cancel it in the handler or a branch")
		stop()
		x.must(x.continueJob(registry.Continuation{}))
		x.serve(step("a", works))
		x.completes("")
		x.hasRun("a")
	})
	inBubble(t, "native_timer", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			ctx, cancel := context.WithCancel(ctx)
			defer time.AfterFunc(time.Millisecond, cancel).Stop()
			return f.step(ctx, "a", works)
		})
		x.fails(work.FailureInvalidStep, `after its call "a"`, "work.WithTimeout")
	})
}

func TestMistake_FailsTheJob(t *testing.T) {
	for name, m := range map[string]mistake{
		"call_in_step": {"work.Scope", func(ctx context.Context, f *flow) {
			_ = f.step(ctx, "a", func(ctx context.Context, f *flow) error { return errOf(work.Do(ctx, f.here(), "b", f.forbidden)) })
		}},
		"call_in_step_with_outer_context": {"work.Scope", func(ctx context.Context, f *flow) {
			_ = f.step(ctx, "a", func(context.Context, *flow) error { return errOf(work.Do(ctx, f.here(), "b", f.forbidden)) })
		}},
		"repeated_name": {"work.Scope", func(ctx context.Context, f *flow) {
			_ = f.step(ctx, "a", works)
			_, _ = work.Do(ctx, f.here(), "a", f.forbidden)
		}},
		"repeated_timeout": {"work.Scope", func(ctx context.Context, f *flow) {
			_ = within("t", time.Second, step("a", works))(ctx, f)
			_, _ = work.WithTimeout(ctx, f.here(), "t", time.Second)
		}},
		"workflow_writer_in_step": {"work.Stream", func(ctx context.Context, f *flow) {
			text := work.Stream(ctx, f.run, "text")
			_ = f.step(ctx, "a", func(context.Context, *flow) error { return errOf(io.WriteString(text, "hello")) })
		}},
	} {
		inBubble(t, name, func(x *fixture) {
			x.start(m.program, work.Attempts(2))
			x.awaitEnd()
			x.fails(work.FailureInvalidStep, x.markedLine(), m.advice)
			x.hasRun("a")
		})
	}
}

func TestMistake_CausesWarning(t *testing.T) {
	inBubble(t, "native_sleep", func(x *fixture) {
		x.start(func(_ context.Context, f *flow) error {
			_, _ = f.here(), <-time.After(6*time.Second)
			return nil
		})
		x.completes("")
		x.contains(x.warnings(), "workflow_blocked", x.markedLine(), "work.Timer")
	})
}

func TestLock_OutsideAStepIsRejected(t *testing.T) {
	inBubble(t, "before it is taken", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			_, _ = f.here(), mustLock(client.Lock(ctx, x.r, "lock", time.Minute))
			f.Error("the workflow has got the lock")
			return nil
		})
		x.contains(x.failsAttempt(work.FailureNotDeterministic), x.markedLine(), "inside a step", "serial key")
	})
}

func mustLock(lock *client.Lease, err error) *client.Lease {
	if err != nil {
		panic(err)
	}
	return lock
}

func TestLock_InAStepIsNoMistake(t *testing.T) {
	inBubble(t, "step", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			return errOf(work.Do(ctx, f.run, "locked", func(ctx context.Context) (any, error) {
				return nil, mustLock(client.Lock(ctx, x.r, "lock", time.Minute)).Release(ctx)
			}))
		})
		x.completes("")
		x.equal("warnings", x.warnings(), "[]")
	})
}

func TestMap_ItemsInAnotherOrderDiverge(t *testing.T) {
	reserve := func(items []any, opts ...work.StepOption) program {
		return sequence(func(ctx context.Context, f *flow) error {
			return errOf(work.Map(ctx, f.run, "items", items, 1, func(ctx context.Context, _ any) (any, error) {
				return nil, f.step(ctx, "reserve", works, opts...)
			}))
		}, receive("go"))
	}
	deploy := func(x *fixture, before, after program, opts ...work.HandlerOption) {
		stop := x.start(before)
		x.awaitSuspension()
		stop()
		x.serve(after, opts...)
		x.signal("go", "gone")
	}
	currency := work.StepInput("EUR")
	for name, items := range map[string][]any{"strings": {"a", "b"}, "integers": {1, 2}, "UUIDs": {[16]byte{1}, [16]byte{2}}} {
		inBubble(t, name, func(x *fixture) {
			deploy(x, reserve(items, currency), reserve([]any{items[1], items[0]}, currency), work.HandlerVersion(2))
			x.contains(x.failsAttempt(work.FailureReplayDiverged), "another item")
		})
	}
	inBubble(t, "but an input can be added", func(x *fixture) {
		deploy(x, reserve([]any{"a"}), reserve([]any{"a"}, currency))
		x.completes("gone")
	})
}
