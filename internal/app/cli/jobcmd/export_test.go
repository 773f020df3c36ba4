//go:build slow

package jobcmd

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// brokenList is a list whose second page fails.
type brokenList struct{ remote.Server }

func (brokenList) ListProcesses(_ context.Context, _ registry.ProcessListFilter, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	if page.Token != "" {
		return registry.Page[registry.ProcessRecord]{}, registry.ErrNoLeader
	}
	return registry.Page[registry.ProcessRecord]{Items: make([]registry.ProcessRecord, 1000), NextToken: "more"}, nil
}

func TestExport_PrintsAsItReads(t *testing.T) {
	var out strings.Builder
	g := &group{term: &ui.Terminal{Stdout: &out, Export: ui.FormatCSV}}
	err := g.exportRecords(remote.EachRecord(t.Context(), brokenList{}, registry.ProcessListFilter{}, 0))
	if !errors.Is(err, registry.ErrNoLeader) || strings.Count(out.String(), "\n") != 1001 || !strings.HasSuffix(out.String(), "\n") {
		t.Errorf("%v after %d lines", err, strings.Count(out.String(), "\n"))
	}
}
