// orders_test.go

package main

import (
	"testing"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestProcessOrder_ExpiresWithoutAnAnswer(t *testing.T) {
	worktest.Run(t, register, func(t *testing.T, r work.Registry) {
		job, err := work.Submit(t.Context(), r, "order", Order{Items: []string{"piano"}, Total: 900})
		if err != nil {
			t.Fatal(err)
		}
		result, err := work.Await[string](t.Context(), r, job.ID)
		if result != "expired" || err != nil {
			t.Errorf("got %q, %v", result, err)
		}
	})
}
