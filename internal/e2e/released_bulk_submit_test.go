//go:build unix && slow

package e2e_test

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/work"
)

// Nodes before 0.4.0 know no templates, so the client writes its batches out for them.
func TestReleasedProgram_NodeAcceptsSubmitAll(t *testing.T) {
	for _, r := range release.All() {
		t.Run(r.Name(), func(t *testing.T) {
			_, released := buildRelease(t, r)
			paralleltest.Await(t)
			c, _ := startSingleNode(t, released)
			list := make([]work.Submission, 150)
			for i := range list {
				list[i] = work.Submission{Kind: "job", Input: i}
			}
			jobs, err := work.SubmitAll(t.Context(), c, list)
			if err != nil {
				t.Fatal(err)
			}
			for i, job := range jobs {
				if string(job.Input) != fmt.Sprint(i) {
					t.Errorf("job %d has the input %s", i, job.Input)
				}
			}
			if counts, err := c.WorkCounts(t.Context()); err != nil || len(counts) != 1 || counts[0].Ready != 150 {
				t.Errorf("the counts are %+v, %v", counts, err)
			}
		})
	}
}
