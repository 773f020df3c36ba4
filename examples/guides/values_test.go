package guides_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestValues_TypesSurviveJSON(t *testing.T) {
	// region types
	type Loan struct {
		Book string    `json:"book"`
		Due  time.Time `json:"due"`
	}
	// endregion
	setup := func(w *work.Worker) {
		// region types
		work.HandleWith(w, "renew", func(ctx context.Context, run *work.Run, loan Loan) (int, error) {
			extended, err := work.Do(ctx, run, "extend", func(context.Context) (Loan, error) {
				return Loan{Book: loan.Book, Due: loan.Due.AddDate(0, 0, 14)}, nil
			})
			return extended.Due.Year(), err
		}, work.HandlerVersion(1))
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		loan := Loan{"Emma", time.Date(2030, 12, 24, 0, 0, 0, 0, time.UTC)}
		wantResult(t, c, must(work.Submit(t.Context(), c, "renew", loan)), 2031)
	})
}
