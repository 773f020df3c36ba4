package main

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// growthInput describes a workflow. Its items are numbered from 0, and it returns their sum.
type growthInput struct {
	Calls string `json:"calls"`
	Items int    `json:"items"`
	// Limit is that of a map, and Batch the number of items between two suspensions.
	Limit int `json:"limit"`
	Batch int `json:"batch"`
}

type growthLoad struct {
	calls string
	open  bool
	// endWaits is nil if the workflow has no waits.
	endWaits func(*growthSystem, context.Context, growthBatch) error
}

// growthBatch is a range of a job's items.
type growthBatch struct {
	job          string
	first, count int
}

var growthLoads = map[string]growthLoad{
	"children":      {"map of children", false, (*growthSystem).finishChildren},
	"signals":       {"loop of signals", false, (*growthSystem).signalLoop},
	"timers":        {"map of timers", false, (*growthSystem).skipAnHour},
	"steps":         {"loop of steps", false, (*growthSystem).signalOnce},
	"open-children": {"map of children", true, (*growthSystem).finishChildren},
	"open-signals":  {"map of signals", true, (*growthSystem).signalItems},
	"open-timers":   {"map of timers", true, (*growthSystem).skipAnHour},
	"open-steps":    {"map of steps", true, nil},
}

// finishChildren returns each child's input as its result. It takes the place of a worker, whose
// constant cost per child would hide the growth of the parent's.
func (s *growthSystem) finishChildren(ctx context.Context, batch growthBatch) error {
	for left := batch.count; left > 0; {
		children, err := s.client.ClaimNext(ctx, registry.ClaimNextRequest{
			Owner: registry.LeaseOwnerIdentity{OwnerID: "bench", IncarnationID: "1"},
			Kinds: []string{"child"}, Limit: min(left, registry.MaxClaims), TTLMs: registry.MaxLeaseTTLMs, DerivesKeys: true,
		})
		if err != nil {
			return err
		}
		if len(children) == 0 {
			return fmt.Errorf("the job was suspended before it had spawned %d children", batch.first+batch.count)
		}
		var ends []registry.ProcessEnd
		for _, child := range children {
			output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: journal.Input(child.Record.Input)}
			ends = append(ends, registry.ProcessEnd{ProcessID: child.Record.ID, Output: output, Fence: *child.Lease.Fence()})
		}
		rejected, err := s.client.FinishProcesses(ctx, ends)
		if err != nil {
			return err
		}
		if len(rejected) > 0 {
			return rejected[0].Refusal
		}
		left -= len(children)
	}
	return nil
}

func (s *growthSystem) signalOnce(ctx context.Context, batch growthBatch) error {
	return work.Signal(ctx, s.client, batch.job, "next", batch.first)
}

func (s *growthSystem) signalLoop(ctx context.Context, batch growthBatch) error {
	return s.signalEach(ctx, batch, func(int) string { return "next" })
}

func (s *growthSystem) signalItems(ctx context.Context, batch growthBatch) error {
	return s.signalEach(ctx, batch, func(item int) string { return fmt.Sprint("item ", item) })
}

func (s *growthSystem) signalEach(ctx context.Context, batch growthBatch, nameOf func(item int) string) error {
	var sending errgroup.Group
	sending.SetLimit(50)
	for item := batch.first; item < batch.first+batch.count; item++ {
		sending.Go(func() error { return work.Signal(ctx, s.client, batch.job, nameOf(item), item) })
	}
	return sending.Wait()
}

func (s *growthSystem) skipAnHour(ctx context.Context, _ growthBatch) error {
	s.skipped += time.Hour
	request := fmt.Appendf(nil, `{"total_ms": %d, "force": true, "wait_ms": 30000}`, s.skipped.Milliseconds())
	_, err := fetch(ctx, http.MethodPost, s.url+"/api/v1/SkipTime", request)
	return err
}
