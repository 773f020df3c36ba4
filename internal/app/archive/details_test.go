package archive

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func (s *site) runRefund() {
	ctx := registry.WithAuthor(s.Context(), "billing")
	_, err := s.cluster.RegisterProcess(ctx, journal.NewJob("refund", "refund", registry.JSON("1")))
	s.must(err)
	for _, entry := range []journal.Entry{
		{Kind: journal.KindResult, Path: "model", Value: registry.JSON("1"), Details: &journal.Details{Title: "draft"}, Settlement: journal.Settlement{Usage: journal.Units{"tokens": 5}}},
		{Kind: journal.KindQuestion, Path: "approve", N: 1, Value: registry.JSON("7"), Prompt: &journal.Prompt{Payload: registry.JSON(`{"cents":500}`)}},
		*journal.Closing(7, registry.JSON("true"), 1),
		{Kind: journal.KindTraceback, Error: &journal.Error{Code: "c"}, Details: &journal.Details{Traceback: "shop.py:7"}},
	} {
		request, err := entry.Request()
		s.must(err)
		_, err = s.cluster.AppendEvent(ctx, "refund", request, nil)
		s.must(err)
	}
	s.spend("refund", "pay", 1, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")})
}

func TestDetails_ShareTheRowOfTheUsage(t *testing.T) {
	onBoth(t, func(s *site) {
		s.finish("before")
		s.archive()
		s.runRefund()
		s.archive()
		s.want(`SELECT coalesce((payload->>'title') || (payload->'usage'->>'tokens'), CAST(payload->'prompt'->'payload'->>'cents' AS text), payload->>'traceback')
			FROM events WHERE type = 'work.details' AND sequence IN (1, 2, 4) ORDER BY sequence`, "draft5 500 shop.py:7")
		s.want(`SELECT type FROM steps WHERE job_id = 'refund' ORDER BY sequence`, "result question answer result")
		s.want(fmt.Sprintf("SELECT job_id || ':' || answered_by FROM (%s) AS result", s.manualQuery("Who has answered what")), "refund:billing")
	})
}
