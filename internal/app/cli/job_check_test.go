//go:build unix

package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestKindThatTheTokenMayNotUse(t *testing.T) {
	const warning = "the token may not use this kind"
	for _, allowed := range []bool{true, false} {
		d := newDesk(t)
		d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{Complete: true, KindAllowed: &allowed})
		if output := d.sees("worker list --kind order"); strings.Contains(output, warning) == allowed {
			t.Errorf("allowed is %t, and the list is\n%s", allowed, output)
		}
		got := d.runWith("", "job", "check", "--kind", "order", "--", "true")
		if strings.Contains(got.stdout, warning) == allowed || !allowed && got.code != 9 {
			t.Errorf("allowed is %t, and the check gives %+v", allowed, got)
		}
	}
}
