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
	reply := func(_ context.Context, _ []string, message string) (string, error) { return "re: " + message, nil }
	setup := func(w *work.Worker) {
		// region chat
		work.HandleWith(w, "chat", func(ctx context.Context, run *work.Run, history []string) ([]string, error) {
			for turn := 0; ; turn++ {
				ctx := work.Scope(ctx, fmt.Sprint("turn ", turn))
				message, err := work.OnSignal[string](ctx, run, "message").Await(ctx)
				if err != nil || message == "bye" {
					return history, err
				}
				response, err := work.Do(ctx, run, "reply", func(ctx context.Context) (string, error) {
					return reply(ctx, history, message)
				})
				if err != nil {
					return nil, err
				}
				history = append(history, message, response)
				history = history[max(0, len(history)-20):]
				long, err := work.ShouldContinueAsNew(ctx, run, "long")
				if err != nil {
					return nil, err
				}
				if long {
					return nil, work.ContinueAsNew(ctx, run, history)
				}
			}
		}, work.HandlerVersion(1))
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, r work.Registry) {
		ctx, c := t.Context(), r.(registry.Conversations)
		send := func(user, messageID, text string) work.Job {
			// region send
			job, err := work.SignalOrSubmit(ctx, c, "chat", "user/"+user, []string{}, "message", text, work.ID(messageID))
			// endregion
			check(t, err)
			return job
		}
		job := send("ann", "message-1", "hi")
		send("ann", "message-1", "hi")
		send("ann", "message-2", "bye")
		wantResult(t, r, job, []string{"hi", "re: hi"})

		long := strings.Repeat("x", 25_000) // fifty such turns make the journal long
		for i := range 50 {
			send("bob", fmt.Sprint("long-", i), long)
		}
		job = send("bob", "last", "bye")
		wantResult(t, r, job, slices.Repeat([]string{long, "re: " + long}, 10))
		if job := must(work.Status(ctx, r, job.ID)); len(job.PastLives) == 0 {
			t.Error("the job has not continued as new")
		}
	})
}
