package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

// exhausted is a registry whose value store can fail, and whose state can be too full for children.
type exhausted struct {
	faultyStore
	full atomic.Bool
}

func (e *exhausted) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	for _, op := range operations {
		if _, spawns := op.(operation.RegisterProcess); spawns && e.full.Load() {
			return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: "state", Limit: new(uint64(1))}, "full")
		}
	}
	return e.Registry.Batch(ctx, operations)
}

// TestYield_OnlyIfNoWorkIsRepeated gives the only slot to a job that needs room or the value store.
func TestYield_OnlyIfNoWorkIsRepeated(t *testing.T) {
	type effect = func(context.Context) (string, error)
	type handler = func(ctx context.Context, run *work.Run, effect effect) error
	awaitChild := func(ctx context.Context, run *work.Run, input string) error {
		_, err := work.Spawn[any](ctx, run, "child", "small", input).Await(ctx)
		return err
	}
	spawnsFirst := func(ctx context.Context, run *work.Run, effect effect) error {
		work.Spawn[any](ctx, run, "child", "small", nil)
		_, err := work.Do(ctx, run, "step", effect)
		return err
	}
	for name, test := range map[string]struct {
		handler handler
		input   string
		options []work.Option
		yields  bool
	}{
		"a spawn":       {yields: true, handler: spawnsFirst},
		"a large input": {yields: true, handler: spawnsFirst, input: document},
		"at most once":  {handler: spawnsFirst, options: []work.Option{work.Once()}},
		"a handler that ignores the error": {yields: true, handler: func(ctx context.Context, run *work.Run, effect effect) error {
			_ = spawnsFirst(ctx, run, effect)
			return nil
		}},
		"a child's large input": {yields: true, handler: func(ctx context.Context, run *work.Run, effect effect) error {
			_, err := work.Do(ctx, run, "step", effect)
			return errors.Join(err, awaitChild(ctx, run, document))
		}},
		"beside a step": {handler: func(ctx context.Context, run *work.Run, effect effect) error {
			done := make(chan error)
			go func() {
				_, err := work.Do(ctx, run, "step", effect)
				done <- err
			}()
			time.Sleep(time.Second)
			return errors.Join(awaitChild(ctx, run, ""), <-done)
		}},
		"inside a step": {handler: func(ctx context.Context, run *work.Run, effect effect) error {
			_, err := work.Do(ctx, run, "outer", func(ctx context.Context) (string, error) {
				work.Spawn[any](ctx, run, "child", "small", nil)
				return effect(ctx)
			})
			return err
		}},
		"outside of any step": {handler: func(ctx context.Context, run *work.Run, effect effect) error {
			work.Spawn[any](ctx, run, "child", "small", nil)
			_, err := effect(ctx)
			return err
		}},
	} {
		for _, versions := range [][]work.HandlerOption{nil, {work.HandlerVersion(1)}} {
			t.Run(fmt.Sprint(name, "/strict=", versions != nil), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := &exhausted{faultyStore: faultyStore{Registry: memory.New()}}
					submit(t, r, "job", test.input, test.options...)
					submit(t, r, "small", nil)
					r.full.Store(true)
					r.fault.Store(registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "down"))
					var effects atomic.Int64
					w := work.NewWorker(r, work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
					work.Handle(w, "small", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
					work.HandleWith(w, "job", func(ctx context.Context, run *work.Run, _ string) (bool, error) {
						return true, test.handler(ctx, run, func(context.Context) (string, error) {
							effects.Add(1)
							time.Sleep(5 * time.Second)
							return "", nil
						})
					}, versions...)
					go w.Run(t.Context())
					time.Sleep(15 * time.Second)
					small, err := work.Status(t.Context(), r, "small")
					check(t, err)
					r.full.Store(false)
					r.fault.Store(nil)
					mustResult(t, r, "job", true)
					job, err := work.Status(t.Context(), r, "job")
					check(t, err)
					if small.State.Terminal() != test.yields || effects.Load() != 1 || job.Runs.Failures > 0 {
						t.Errorf("the other job was %s; this one had %d effects and %d failures", small.State, effects.Load(), job.Runs.Failures)
					}
				})
			})
		}
	}
}
