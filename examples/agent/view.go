package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// runView is what the page shows of a run, besides the streamed answer.
type runView struct {
	Task json.RawMessage `json:"task"`
	// State is the job's state or, once it has completed, its outcome.
	State    string          `json:"state"`
	Error    string          `json:"error,omitempty"`
	Tools    []toolView      `json:"tools"`
	Approval json.RawMessage `json:"approval,omitempty"`
}

type toolView struct {
	Call  json.RawMessage `json:"call"`
	State string          `json:"state"`
	Bytes json.RawMessage `json:"bytes,omitempty"`

	position string
}

func viewOf(ctx context.Context, c *client.Client, job work.Job) (view runView, err error) {
	view = runView{Task: json.RawMessage(job.Input), State: job.State.String(), Tools: []toolView{}}
	switch job.State {
	case registry.StateRunning:
		view.Approval = json.RawMessage(job.Progress)
	case registry.StateCompleted, registry.StateFailed:
		var failure *work.Failure
		outcome, err := work.Await[string](ctx, c, job.ID)
		switch {
		case errors.As(err, &failure):
			view.Error = failure.Message
		case err != nil:
			return view, err
		default:
			view.State = outcome
		}
	}
	for tool, err := range work.List(ctx, c, registry.ProcessListFilter{CausedBy: job.ID, Status: registry.StatusAny}) {
		if err == nil {
			tool, err = work.Status(ctx, c, tool.ID) // List omits the progress
		}
		if err != nil {
			return view, err
		}
		state := tool.State.String()
		if tool.State == registry.StateRunning && tool.StartedAt.IsZero() {
			state = "queued"
		}
		view.Tools = append(view.Tools, toolView{json.RawMessage(tool.Input), state, json.RawMessage(tool.Progress), tool.Labels["position"]})
	}
	slices.SortFunc(view.Tools, func(a, b toolView) int { return cmp.Compare(a.position, b.position) })
	return view, nil
}
