//go:build slow

package workload

import (
	"context"
	"math"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// smallPages is a registry whose pages of events are short, like those of the next release.
type smallPages struct {
	Registry
	betweenPages func()
}

func (r smallPages) EventsAfter(ctx context.Context, id string, after uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	if page.Token != "" {
		r.betweenPages()
	}
	page.Size = 2
	return r.Registry.EventsAfter(ctx, id, after, page)
}

func TestALogOfSeveralPagesIsOneRead(t *testing.T) {
	register := model.RegisterProcess{Registration: registration("log", "", registry.FencingOptional)}
	entry := model.AppendEvent{ProcessID: "log", Request: registry.ProcessEventAppendRequest{EventType: eventType, Payload: registry.JSON("{}")}}
	complete := model.CompleteProcess{ProcessID: "log", Output: success("1")}
	prune := model.PruneTerminalProcesses{CutoffMs: math.MaxInt64}
	for name, test := range map[string]struct {
		betweenPages []model.Op
		events       int
	}{
		"at rest":     {nil, 5},
		"appended to": {[]model.Op{entry}, 6},
		"replaced":    {[]model.Op{complete, prune, register, entry}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := memory.New()
			write := func(calls ...model.Op) {
				for _, call := range calls {
					if _, err := perform(t.Context(), r, call); err != nil {
						t.Fatal(err)
					}
				}
			}
			write(register, entry, entry, entry, entry, entry)
			paged := smallPages{r, func() {
				write(test.betweenPages...)
				test.betweenPages = nil
			}}
			answer, err := perform(t.Context(), paged, model.EventsAfter{ProcessID: "log"})
			if err != nil || len(answer.Events) != test.events {
				t.Errorf("got %d events and %v, want %d events", len(answer.Events), err, test.events)
			}
		})
	}
}
