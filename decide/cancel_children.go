package decide

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// maxCancelsAtOnce limits how many children the leader cancels with one command.
	maxCancelsAtOnce = 256
	// maxParentIDBytes limits the part of a parent's ID that a reason quotes.
	maxParentIDBytes = 128
)

// parentFates completes the reason with which a child is canceled, by the state of its parent.
var parentFates = map[registry.ProcessState]string{
	0:                       "was deleted",
	registry.StateRunning:   "was canceled",
	registry.StateCancelled: "was canceled",
	registry.StateCompleted: "has completed",
	registry.StateFailed:    "has failed",
	registry.StateAbandoned: "was abandoned",
}

// cancelChildren returns the command that passes the fate of their parents on to these children.
func cancelChildren(children []fsm.ChildToCancel) (fsm.Command, error) {
	body := &fsm.CancelChildren{Requests: make([]fsm.AppendEvent, len(children))}
	for i, child := range children {
		reason := fmt.Sprintf("its parent `%s` %s", rules.CutText(child.ParentID, maxParentIDBytes), parentFates[child.ParentState])
		request := registry.CancelRequest(child.ProcessID, &reason)
		if child.Forced {
			request = registry.ForcedCancelRequest(child.ProcessID, &reason)
		}
		payload, err := rules.ValidateAppendRequest(request)
		var end fsm.Ending
		if err == nil {
			end, err = ending(child.ProcessID, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: reason})
		}
		if err != nil {
			return fsm.Command{}, fmt.Errorf("cancel process %q for its parent: %w", child.ProcessID, err)
		}
		body.Requests[i] = fsm.AppendEvent{
			ProcessID: child.ProcessID, EventType: request.EventType, Payload: payload.Text(), PayloadHash: payload.Hash(), Replay: request.Replay, End: &end,
		}
	}
	return fsm.Command{Body: body}, nil
}
