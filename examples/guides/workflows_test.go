package guides_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// counting returns the function of a step, which counts its runs.
func counting(runs *atomic.Int32) func(context.Context) (any, error) {
	return func(context.Context) (any, error) { return runs.Add(1), nil }
}

func TestWorkflows_Booking(t *testing.T) {
	var bookings atomic.Int32
	bookFlight, bookHotel := counting(&bookings), counting(&bookings)
	setup := func(w *work.Worker) {
		// region first
		work.HandleWorkflow(w, "booking", func(ctx context.Context, run *work.Run, order Order) (string, error) {
			if _, err := work.Do(ctx, run, "flight", bookFlight); err != nil {
				return "", err
			}
			if _, err := work.Do(ctx, run, "hotel", bookHotel); err != nil {
				return "", err
			}
			return work.OnSignal[string](ctx, run, "confirmed").Await(ctx)
		})
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		job := must(work.Submit(t.Context(), c, "booking", Order{}))
		time.Sleep(time.Minute) // on the fake clock
		check(t, work.Signal(t.Context(), c, job.ID, "confirmed", "yes"))
		wantResult(t, c, job, "yes")
		if bookings.Load() != 2 {
			t.Errorf("%d bookings, want 2", bookings.Load())
		}
	})
}

func TestWorkflows_Trip(t *testing.T) {
	var bookings, releases atomic.Int32
	bookFlight, bookHotel, release := counting(&bookings), counting(&bookings), counting(&releases)
	setup := func(w *work.Worker) {
		// region trip
		work.HandleWorkflow(w, "trip", func(ctx context.Context, run *work.Run, order Order) (reply string, err error) {
			defer func() {
				if err != nil {
					_, undoErr := work.Do(context.WithoutCancel(ctx), run, "release", release)
					err = errors.Join(err, undoErr)
				}
			}()
			ctx, cancel := work.WithTimeout(ctx, run, "deadline", 72*time.Hour)
			defer cancel() // gives up the other booking before the release
			// region parallel
			flight := work.Go(ctx, run, func(ctx context.Context) (any, error) {
				return work.Do(ctx, run, "flight", bookFlight)
			})
			hotel := work.Go(ctx, run, func(ctx context.Context) (any, error) {
				return work.Do(ctx, run, "hotel", bookHotel)
			})
			if _, err := work.All(ctx, flight, hotel); err != nil {
				return "", err
			}
			// endregion
			return work.OnSignal[string](ctx, run, "confirmed").Await(ctx)
		})
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		ctx := t.Context()
		confirmed := must(work.Submit(ctx, c, "trip", Order{}))
		canceled := must(work.Submit(ctx, c, "trip", Order{}))
		expired := must(work.Submit(ctx, c, "trip", Order{}))
		time.Sleep(time.Minute) // on the fake clock
		check(t, work.Signal(ctx, c, confirmed.ID, "confirmed", "yes"))
		check(t, work.Cancel(ctx, c, canceled.ID, ""))
		wantResult(t, c, confirmed, "yes")
		awaitFailure(t, c, canceled)
		if failure := awaitFailure(t, c, expired); failure.Code != work.FailureWorkflowTimeout {
			t.Error(failure)
		}
		if bookings.Load() != 6 || releases.Load() != 2 {
			t.Errorf("%d bookings and %d releases, want 6 and 2", bookings.Load(), releases.Load())
		}
	})
}

func TestWorkflows_Long(t *testing.T) {
	setup := func(w *work.Worker) {
		work.Handle(w, "resize", func(_ context.Context, _ *work.Run, photo string) (string, error) { return "small " + photo, nil })
		work.HandleWorkflow(w, "album", func(ctx context.Context, run *work.Run, photos []string) ([]string, error) {
			return work.Map(ctx, run, "photos", photos, 10, func(ctx context.Context, photo string) (string, error) {
				return work.Spawn[string](ctx, run, "resize", "resize", photo).Await(ctx)
			})
		}, work.KeepInMemory())
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		job := must(work.Submit(t.Context(), c, "album", []string{"a.jpg", "b.jpg"}))
		wantResult(t, c, job, []string{"small a.jpg", "small b.jpg"})
	})
}

func TestWorkflows_Map(t *testing.T) {
	var invitations atomic.Int32
	sendInvitation := func(context.Context, string) (any, error) { return invitations.Add(1), nil }
	setup := func(w *work.Worker) {
		work.HandleWorkflow(w, "invite", func(ctx context.Context, run *work.Run, guests []string) (time.Duration, error) {
			invite := func(ctx context.Context, guest string) (any, error) {
				send := func(ctx context.Context) (any, error) { return sendInvitation(ctx, guest) }
				if _, err := work.Do(ctx, run, "send", send); err != nil {
					return nil, err
				}
				if _, err := work.Timer(ctx, run, "pause", 24*time.Hour).Await(ctx); err != nil {
					return nil, err
				}
				return work.Do(ctx, run, "remind", send)
			}
			began := run.Now()
			work.Logger(ctx, run).Info("inviting", "guests", len(guests)) // not repeated in a replay
			_, err := work.Map(ctx, run, "guests", guests, 100, invite)
			return run.Now().Sub(began), err
		})
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		job := must(work.Submit(t.Context(), c, "invite", []string{"ann", "bob"}))
		took := must(work.Await[time.Duration](t.Context(), c, job.ID))
		if took.Round(time.Hour) != 24*time.Hour || invitations.Load() != 4 {
			t.Errorf("%d invitations in %v", invitations.Load(), took)
		}
	})
}
