package work_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

func TestReplayOrder_RaceOnAGoroutineThatAStepHasAddedToAPool(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		// Like a pool, submit prefers an idle goroutine to a new one.
		tasks := make(chan func())
		defer close(tasks)
		submit := func(task func()) {
			select {
			case tasks <- task:
			default:
				go func() {
					task()
					for task := range tasks {
						task()
					}
				}()
			}
		}
		finished := make(chan string, 2)
		quote := func(name string, fn func()) {
			work.Do(ctx, s.run, name, func(context.Context) (any, error) {
				fn()
				return nil, nil
			})
			finished <- name
		}
		go quote("slow", func() {
			submit(func() {})
			time.Sleep(2 * time.Second)
		})
		time.Sleep(300 * time.Millisecond)
		submit(func() { quote("fast", func() {}) })
		winner := <-finished
		<-finished
		return winner, s.nap(ctx)
	}, func(s *scenario) { s.completes("fast") })
}

func TestStrict_DivergenceNamesTheStepWhoseGoroutineHadAnOuterContext(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Do(ctx, s.run, "batch", func(context.Context) (any, error) {
			return nil, group(ctx, func(ctx context.Context) error { return s.do(ctx, "send", nil) })
		})
		return nil, errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.diverges(`"send"`, `step "batch" made that call on a goroutine with an outer context`, "--lenient", "job restart")
		s.did("send")
	})
}

func TestStrict_DivergenceNamesTheStepThatUsedAnOlderGoroutine(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		requests, responses := make(chan string), make(chan error)
		defer close(requests)
		go func() {
			for name := range requests {
				responses <- s.do(ctx, name, nil)
			}
		}()
		_, err := work.Do(ctx, s.run, "batch", func(context.Context) (any, error) {
			requests <- "send"
			return nil, <-responses
		})
		return nil, errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.diverges(`"send"`, `step "batch" made that call on a goroutine with an outer context`)
	})
}

func TestIdempotencyKey_OfAFinishedStep(t *testing.T) {
	const problem = `key of step "ann" was read after the step had finished`
	// pay retains the context of the first step, as a connection might.
	pay := func(retain func(context.Context) context.Context, send func(context.Context) string) scenarioHandler {
		return func(ctx context.Context, s script) (any, error) {
			var first context.Context
			charge := func(ctx context.Context) (string, error) {
				if first == nil {
					first = retain(ctx)
				}
				return send(first), nil
			}
			_, annErr := work.Do(ctx, s.run, "ann", charge)
			_, bobErr := work.Do(ctx, s.run, "bob", charge)
			return nil, errors.Join(annErr, bobErr)
		}
	}
	asIs := func(ctx context.Context) context.Context { return ctx }
	inGoroutine := func(ctx context.Context) string {
		key := make(chan string)
		go func() { key <- work.IdempotencyKey(ctx) }()
		return <-key
	}
	fails := func(s *scenario) {
		s.fails(work.FailureInvalidStep, problem)
		for _, entry := range s.entries() {
			if entry.Path == "bob" {
				s.Errorf("the step with another's key has recorded %+v", entry)
			}
		}
	}
	warns := func(s *scenario) {
		s.completes("<nil>")
		s.warns(problem)
	}
	t.Run("in a later step", func(t *testing.T) { playStrict(t, pay(asIs, work.IdempotencyKey), fails) })
	t.Run("in a goroutine", func(t *testing.T) { playStrict(t, pay(context.WithoutCancel, inGoroutine), warns) })
	t.Run("in a canceled goroutine", func(t *testing.T) { playStrict(t, pay(asIs, inGoroutine), warns) })
	t.Run("without a version", func(t *testing.T) { play(t, pay(asIs, work.IdempotencyKey), fails) })
}

func TestIdempotencyKey_InAGoroutineThatOutlivesTheRetryOfItsStep(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		paid, keys := make(chan struct{}), make(chan string)
		key, err := work.Do(ctx, s.run, "pay", func(ctx context.Context) (string, error) {
			if s.note("pay") > 1 {
				return work.IdempotencyKey(ctx), nil
			}
			go func() {
				<-paid
				keys <- work.IdempotencyKey(context.WithoutCancel(ctx))
			}()
			return "", errors.New("busy")
		})
		if err != nil {
			return nil, err
		}
		close(paid)
		return key == <-keys, s.do(ctx, "ship", nil)
	}, func(s *scenario) {
		s.completes("true")
		s.did("pay pay ship")
	})
}
