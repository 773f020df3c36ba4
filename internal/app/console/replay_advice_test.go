//go:build slow

package console_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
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
	b.see("Step charge completed", "2, strict", "retrying in", "holdfast job release --lenient order-17")
	if text := b.text(); strings.Contains(text, "trace") {
		t.Errorf("the page says:\n%s", text)
	}
	b.picture()
	b.open("processes?code=replay_diverged")
	b.see("failed once: replay_diverged: ship is missing")
	b.fine()
}
