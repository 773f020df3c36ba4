package guides_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestConversations(t *testing.T) {
	react := func(_ context.Context, _ []string, message string) (string, error) { return "re: " + message, nil }
	setup := func(w *work.Worker) {
		// region device
		work.HandleWorkflow(w, "device", func(ctx context.Context, run *work.Run, history []string) ([]string, error) {
			for turn := 0; ; turn++ {
				ctx := work.Scope(ctx, fmt.Sprint("turn ", turn))
				message, err := work.OnSignal[string](ctx, run, "message").Await(ctx)
				if err != nil || message == "retired" {
					return history, err
				}
				action, err := work.Do(ctx, run, "react", func(ctx context.Context) (string, error) {
					return react(ctx, history, message)
				})
				if err != nil {
					return nil, err
				}
				history = append(history, message, action)
				history = history[max(0, len(history)-20):]
				long, err := work.ShouldContinueAsNew(ctx, run, "long")
				if err != nil {
					return nil, err
				}
				if long {
					return nil, work.ContinueAsNew(ctx, run, history)
				}
			}
		}, work.KeepInMemory())
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, r work.Registry) {
		ctx, c := t.Context(), r.(registry.Conversations)
		send := func(serial, messageID, text string) work.Job {
			// region send
			job, err := work.SignalOrSubmit(ctx, c, "device", "device/"+serial, []string{}, "message", text, work.ID(messageID))
			// endregion
			check(t, err)
			return job
		}
		job := send("a1", "message-1", "hot")
		send("a1", "message-1", "hot")
		send("a1", "message-2", "retired")
		wantResult(t, r, job, []string{"hot", "re: hot"})

		long := strings.Repeat("x", 25_000) // fifty such turns make the journal long
		for i := range 50 {
			send("b2", fmt.Sprint("long-", i), long)
		}
		job = send("b2", "last", "retired")
		wantResult(t, r, job, slices.Repeat([]string{long, "re: " + long}, 10))
		if job := must(work.Status(ctx, r, job.ID)); len(job.PastLives) == 0 {
			t.Error("the job has not continued as new")
		}
	})
}
