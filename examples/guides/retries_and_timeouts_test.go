package guides_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestRetriesAndTimeouts(t *testing.T) {
	type Response struct {
		Status     int
		RetryAfter time.Duration
	}
	// What each endpoint responds, in order.
	statuses := map[string][]int{"busy": {429, 429, 429, 200}, "gone": {410}, "down": {503, 503, 503}}
	post := func(_ context.Context, url string) (Response, error) {
		status := statuses[url][0]
		statuses[url] = statuses[url][1:]
		return Response{status, time.Minute}, nil
	}
	setup := func(w *work.Worker) {
		// region errors
		work.HandleWith(w, "webhook", func(ctx context.Context, run *work.Run, url string) (int, error) {
			response, err := post(ctx, url)
			switch {
			case err != nil:
				return 0, err // the job is retried
			case response.Status == 429:
				return 0, work.Snooze(response.RetryAfter)
			case response.Status >= 500:
				return 0, work.Code("endpoint_down", fmt.Errorf("status %d", response.Status))
			case response.Status >= 400:
				return 0, work.Fail("rejected", fmt.Errorf("status %d", response.Status))
			}
			return response.Status, nil
		}, work.HandlerVersion(1))
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		ctx := t.Context()
		submit := func(url string) work.Job {
			// region policy
			job, err := work.Submit(ctx, c, "webhook", url,
				work.Attempts(3),
				work.Backoff(time.Second, time.Minute),
				work.AttemptTimeout(10*time.Minute),
				work.Timeout(24*time.Hour))
			// endregion
			check(t, err)
			return job
		}
		wantResult(t, c, submit("busy"), 200)
		for url, code := range map[string]string{"gone": "rejected", "down": "endpoint_down"} {
			failure := awaitFailure(t, c, submit(url))
			if failure.Code != code || len(statuses[url]) > 0 {
				t.Errorf("%s: %v, before the responses %v", url, failure, statuses[url])
			}
		}
	})
}
