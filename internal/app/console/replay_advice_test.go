//go:build slow

package console_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestADivergedJobShowsWhatToDo(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	s.submit(t, "order", "order-17")
	worker := registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1", Liveness: registry.LeaseOwnerLiveness{Kind: registry.LivenessOpaque}}
	claims, err := s.ClaimNext(t.Context(), registry.ClaimNextRequest{
		Owner: worker, TTLMs: 60_000, Limit: 1, Start: true, Kinds: []string{"order"}, HandlerVersions: []registry.HandlerVersion{{Kind: "order", Version: 2}},
	})
	check(t, err)
	record(t, s, "order-17", journal.Entry{Kind: journal.KindResult, Path: "charge", Value: registry.JSON("1")}, journal.Entry{Kind: journal.KindTrace, Trace: []string{"c ship"}})
	check(t, s.ReleaseForRetry(t.Context(), completion(claims[0]), registry.Retry{
		Failure: &registry.RunFailure{Code: "replay_diverged", Message: "ship is missing"}, Uncounted: true, NotBefore: registry.Moment{AfterMs: 3_600_000},
	}))

	b.open("process?id=order-17")
	b.outlined("order-17 .charge")
	b.openDetails()
	b.see("ship is missing", "2, strict", "Retrying in", "holdfast job release --lenient order-17")
	b.see("branch on the job’s version", "holdfast job cancel --force order-17 and then holdfast job restart order-17")
	if text := b.text(); strings.Contains(text, "trace") {
		t.Errorf("the page says:\n%s", text)
	}
	b.picture()
	b.open("processes?code=replay_diverged")
	b.see("failed once: replay_diverged: ship is missing")

	s.runWorker(t, func(w *work.Worker) {
		var deployed atomic.Bool
		work.HandleWith(w, "renamed", func(ctx context.Context, run *work.Run, _ any) (int, error) {
			if deployed.Swap(true) {
				return 0, nil
			}
			if _, err := work.Do(ctx, run, "charge", func(context.Context) (int, error) { return 1, nil }); err != nil {
				return 0, err
			}
			return 0, work.Snooze(time.Millisecond)
		}, work.HandlerVersion(1))
	})
	s.submit(t, "renamed", "renamed")
	b.open("process?id=renamed")
	b.see("Recorded\nstep 'charge'", "In the replay\nno further call", "holdfast job release --lenient renamed")

	for i, message := range []string{
		`the replay found the new call "pay", and the recorded call "charge" is missing: make the same calls in every run`,
		`the replay called 'pay', but did not call 'charge' as recorded`,
		`the replay called 'pay' instead of the recorded 'charge': if an agent, model or toolset was renamed, keep the old name`,
		`the handler did not call "charge" as it had before, but called "pay"; the replay may need a longer attempt timeout`,
	} {
		id := fmt.Sprint("once-", i)
		s.submit(t, "once", id, work.Once())
		s.fail(t, id, work.FailureReplayDiverged, message)
		b.open("process?id=" + id)
		b.see("Recorded\ncharge", "In the replay\npay", "holdfast job continue --include-once "+id)
	}
	b.fine()
	b.accessible()
}

func TestAnOutdatedJobShowsWhatToDo(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	defer b.fine()
	s.submit(t, "order", "order-17")
	claims, err := s.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: worker, TTLMs: 60_000, Limit: 1, Start: true, Kinds: []string{"order"}, Language: "go"})
	check(t, err)
	check(t, s.ReleaseForRetry(t.Context(), completion(claims[0]), registry.Retry{Failure: &registry.RunFailure{Code: "journal_outdated"}, Uncounted: true}))
	b.open("process?id=order-17")
	b.see("Only a worker of 0.7.0 can replay this job", "holdfast job release order-17", "holdfast job release --lenient order-17")
}
