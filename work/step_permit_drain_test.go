package work_test

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// slowPermits takes two seconds to deliver each response to a request for permits.
type slowPermits struct{ *memory.Registry }

func (r slowPermits) AcquirePermits(ctx context.Context, id string, fence registry.Fence, requests []registry.PermitRequest) ([]registry.PermitStatus, error) {
	defer time.Sleep(2 * time.Second)
	return r.Registry.AcquirePermits(ctx, id, fence, requests)
}

func TestStepOnce_Drain(t *testing.T) {
	// The drain begins after a second, and the sibling ends after five.
	for name, c := range map[string]struct {
		reachedAfter time.Duration
		opts         []work.Option
		canceled     bool
		want         []string
	}{
		"before the request": {reachedAfter: 2 * time.Second, want: []string{"1/sibling", "drained", "1/wire"}},
		"during the request": {want: []string{"1/sibling", "drained", "1/wire"}},
		"at-most-once job":   {opts: []work.Option{work.Once()}, want: []string{"1/sibling", "1/wire", "drained"}},
		"cleanup":            {reachedAfter: 2 * time.Second, canceled: true, want: []string{"1/sibling", "1/wire", "drained"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := slowPermits{memory.New()}
				f := &fleet{T: t, r: r, began: time.Now()}
				handler := func(ctx context.Context, run *work.Run, _ int) (any, error) {
					if c.canceled {
						ctx = context.WithoutCancel(ctx)
					}
					sibling := work.Go(ctx, run, func(ctx context.Context) (any, error) { return nil, f.call(ctx, run, "sibling", 5*time.Second) })
					if c.reachedAfter > 0 {
						if _, err := work.Timer(ctx, run, "delay", c.reachedAfter).Await(ctx); err != nil {
							return nil, err
						}
					}
					err := f.call(ctx, run, "wire", time.Second, work.StepOnce(), tokens(10))
					_, siblingErr := sibling.Await(ctx)
					return nil, cmp.Or(err, siblingErr)
				}
				start := func() (drain func()) {
					w := work.NewWorker(r, work.WithDrainTimeout(time.Minute), work.WithLogger(slog.New(slog.DiscardHandler)))
					work.HandleWith(w, "job", handler, work.HandlerVersion(1))
					ctx, stop := context.WithCancel(t.Context())
					ended := make(chan error)
					go func() { ended <- w.Run(ctx) }()
					return func() {
						stop()
						check(t, <-ended)
					}
				}

				f.submit(1, 1, c.opts...)
				drain := start()
				time.Sleep(time.Second)
				if c.canceled {
					check(t, work.Cancel(t.Context(), r, "1", ""))
				}
				drain()
				f.enter("drained")
				defer start()()
				if err := f.await(1); !c.canceled {
					check(t, err)
				}
				slices.Sort(f.starts[:slices.Index(f.starts, "drained")]) // the steps may start together
				if took := time.Since(f.began); !slices.Equal(f.starts, c.want) || took > 15*time.Second {
					t.Errorf("got %q after %v, want %q", f.starts, took, c.want)
				}
				if job := f.job(1); job.Runs.Failures != 0 || job.Usage["tokens"] != 10 {
					t.Errorf("the job has %d failures and has used %v", job.Runs.Failures, job.Usage)
				}
			})
		})
	}
}
