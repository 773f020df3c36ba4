package work_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

func TestContinueAsNew_RetainsAWarningAboutItsInput(t *testing.T) {
	newYork, err := time.LoadLocation("America/New_York")
	check(t, err)
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.note("run") > 3 {
			return "continued", nil
		}
		return nil, work.ContinueAsNew(ctx, s.run, time.Now().In(newYork))
	}, func(s *scenario) {
		s.completes("continued")
		s.warns("the next input changes when it is stored")
		if warnings := s.record().Runs.Warnings; len(warnings) != 1 {
			s.Errorf("the job's warnings are %q, want one", warnings)
		}
	})
}
