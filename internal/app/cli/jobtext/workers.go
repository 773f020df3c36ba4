package jobtext

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	NoWorkerText   = "no worker has asked for this kind"
	KindDeniedText = "the token may not use this kind, so its jobs and workers are hidden: use a token that covers it"
	IncompleteText = "the list may be incomplete: a new leader needs 90s to hear from all workers, and longer for busy ones that send no reports"
)

// UnservedKinds returns nothing on error, because it only adds a hint to another result.
func UnservedKinds(ctx context.Context, s remote.Server) []registry.WorkCount {
	list, _ := s.ListWorkers(ctx, registry.WorkerQuery{Limit: 1})
	return list.Unserved
}

func UnservedLines(t *ui.Table, kinds []registry.WorkCount) {
	for _, c := range kinds {
		t.Line(ui.OneLine(ui.Shorten(c.Kind, ui.MaxNameBytes)) + ": " + NoWorkerText)
	}
	if len(kinds) == registry.MaxWorkCounts {
		t.Line(fmt.Sprintf("only the first %d kinds without a worker are shown", len(kinds)))
	}
}
