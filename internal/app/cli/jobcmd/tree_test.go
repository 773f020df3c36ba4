//go:build slow

package jobcmd

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// inMemory serves the calls that a walk makes.
type inMemory struct {
	remote.Server
	processes *memory.Registry
}

func (m inMemory) ListProcesses(ctx context.Context, filter registry.ProcessListFilter, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	return m.processes.ListProcesses(ctx, filter, page)
}

func TestReadTree_StopsAtTheLimit(t *testing.T) {
	processes := memory.New()
	options := []work.Option{work.ID("run")}
	for range 120 {
		if _, err := work.Submit(t.Context(), processes, "tool", nil, options...); err != nil {
			t.Fatal(err)
		}
		options = []work.Option{work.CausedBy("run")}
	}
	record, _ := processes.GetProcess(t.Context(), "run")
	if view, err := readTree(t.Context(), inMemory{processes: processes}, &record, 5, 100); err != nil || view.Complete || view.Descendants.Total() != 99 {
		t.Errorf("%+v, %v", view, err)
	}
}
