package guides_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestFailedJobs_Continue(t *testing.T) {
	charges, providerDown := 0, true
	worktest.Run(t, func(w *work.Worker) {
		work.HandleWith(w, "invoice", func(ctx context.Context, run *work.Run, _ int) (string, error) {
			_, err := work.Do(ctx, run, "charge", func(context.Context) (int, error) {
				charges++
				return charges, nil
			})
			if err != nil {
				return "", err
			}
			return work.Do(ctx, run, "send", func(context.Context) (string, error) {
				if providerDown {
					return "", work.Fail("provider_down", nil)
				}
				return "sent", nil
			})
		}, work.HandlerVersion(1))
	}, func(t *testing.T, r work.Registry) {
		ctx, c := t.Context(), r.(*memory.Registry)
		id := must(work.Submit(ctx, c, "invoice", 17)).ID
		if _, err := work.Await[string](ctx, c, id); err == nil {
			t.Fatal("the job has not failed")
		}
		providerDown = false

		_, err := c.ContinueProcess(ctx, id, registry.Continuation{Reason: "the provider is back"})
		check(t, err)
		if result := must(work.Await[string](ctx, c, id)); result != "sent" || charges != 1 {
			t.Errorf("got %q after %d charges", result, charges)
		}
	})
}

func TestFailedJobs_FailureHandler(t *testing.T) {
	db := must(sql.Open("sqlite", ":memory:"))
	defer db.Close()
	db.SetMaxOpenConns(1) // each connection would have a database of its own
	must(db.Exec(`CREATE TABLE videos (id integer, job_id text, status text, error text)`))
	must(db.Exec(`INSERT INTO videos VALUES (17, 'first', 'processing', ''), (18, 'newer', 'processing', '')`))
	worktest.Run(t, func(w *work.Worker) {
		work.HandleFailure(w, "transcode-failed", func(ctx context.Context, run *work.Run, failed work.FailedJob[int]) error {
			_, err := work.Do(ctx, run, "mark failed", func(ctx context.Context) (bool, error) {
				_, err := db.ExecContext(ctx, `UPDATE videos SET status = 'failed', error = $1
					WHERE job_id = $2 AND status = 'processing'`, failed.Message, failed.ID)
				return true, err
			})
			return err
		}, work.HandlerVersion(1))
	}, func(t *testing.T, c work.Registry) {
		ctx := t.Context()
		for video, jobID := range map[int]string{17: "first", 18: "older"} {
			_, err := work.Submit(ctx, c, "transcode", video,
				work.ID(jobID), work.Timeout(time.Minute), work.OnFailure("transcode-failed"))
			check(t, err)
			time.Sleep(2 * time.Minute)
		}
	})
	var statuses string
	check(t, db.QueryRow(`SELECT group_concat(status ORDER BY id) FROM videos`).Scan(&statuses))
	if statuses != "failed,processing" {
		t.Errorf("the videos are %s", statuses)
	}
}
