package work_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/work"
)

func TestStepJitter_VariesTheBackoff(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "look up", lookUpOrder, work.StepAttempts(10), work.StepBackoff(time.Second, time.Second), work.StepJitter())
	}, func(s *scenario) {
		s.fails(work.FailureHandler, "no such order")
		var history journal.History
		check(t, json.Unmarshal(s.history(), &history))
		delays := make(map[uint64]bool)
		for i := range history.Events {
			if entry := journal.Parse(&history.Events[i]); entry != nil && entry.Kind == journal.KindRetry {
				delays[entry.DelayMs] = true
			}
		}
		if len(delays) < 2 {
			t.Errorf("the delays are %v", delays)
		}
	})
}
