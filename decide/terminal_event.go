package decide

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// ending builds the terminal event for an output. It returns TooLarge or InvalidArgument if the
// output does not fit into an event.
func ending(processID string, output registry.ProcessAwaitOutput) (fsm.Ending, error) {
	request, err := rules.CompletionRequest(processID, output)
	if err != nil {
		return fsm.Ending{}, err
	}
	payload, err := rules.CheckPayload("output", request.EventType, request.Payload)
	if err != nil {
		return fsm.Ending{}, err
	}
	terminal, err := terminalOf(output, request.EventType, payload)
	if err != nil {
		return fsm.Ending{}, err
	}
	outputHash, err := terminal.AwaitOutput.Hash()
	return fsm.Ending{
		EventType: request.EventType, Payload: request.Payload, PayloadHash: payload.Hash(), ReplayKey: request.Replay.Key,
		Terminal: terminal, OutputHash: outputHash[:],
	}, err
}

// terminalOf returns an output exactly as an append of its event would store it: with only the fields
// of its kind, and a normalized control.
func terminalOf(output registry.ProcessAwaitOutput, eventType string, payload rules.Payload) (registry.EventTerminal, error) {
	// Nearly all outputs are plain successes, and reading one back would only remove the space around its value.
	if output.Kind == registry.OutputSuccess && len(output.Control) == 0 && len(payload.Text()) <= registry.MaxMaterialisedBytes {
		plain := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: bytes.Trim(output.Value, " \t\r\n")}
		return registry.EventTerminal{State: registry.StateCompleted, AwaitOutput: plain}, nil
	}
	core, _ := rules.CoreEventType(eventType)
	materialised, err := rules.Materialise(core, payload, nil)
	if err != nil {
		return registry.EventTerminal{}, err
	}
	return *materialised.Terminal, nil
}

// maxEndsAtOnce limits how many processes the leader fails with one command.
const maxEndsAtOnce = 64

// Upkeep returns the command that an otherwise idle leader proposes. It fails the processes that
// have run out of retries or time, cancels or deletes children for their parents, deletes
// temporary locks, or else just advances the clock.
func Upkeep(machine *fsm.Machine) (fsm.Command, error) {
	var exhausted []*registry.ProcessRecord
	var children []fsm.ChildToCancel
	var orphans, locks bool
	machine.Read(func(v fsm.View) {
		exhausted, children, orphans = v.Exhausted(maxEndsAtOnce), v.ChildrenToCancel(maxCancelsAtOnce), v.HasOrphans()
		locks = v.HasLocksToDelete()
	})
	switch {
	case len(exhausted) > 0:
	case len(children) > 0:
		return cancelChildren(children)
	case orphans:
		return fsm.Command{Body: &fsm.PruneProcesses{}}, nil
	case locks:
		return fsm.Command{Body: &fsm.DeleteLocks{}}, nil
	default:
		return fsm.Command{Body: &fsm.Tick{}}, nil
	}
	body := &fsm.EndExhausted{Ends: make([]fsm.ExhaustedEnd, len(exhausted))}
	for i, record := range exhausted {
		end, err := ending(record.ID, exhaustedOutput(record))
		if err != nil {
			return fsm.Command{}, fmt.Errorf("fail process %q, which is out of retries or time: %w", record.ID, err)
		}
		body.Ends[i] = fsm.ExhaustedEnd{ProcessID: record.ID, Ending: end, Revision: record.Revision, Failures: record.Runs.Failures}
	}
	return fsm.Command{Body: body}, nil
}

// exhaustedOutput returns the last failure, or a timeout, unless the process was cleaning up or was
// lost with its key or failure handler. See spec A28 and A35.
func exhaustedOutput(r *registry.ProcessRecord) registry.ProcessAwaitOutput {
	if request := r.Runs.Cancellation; request != nil && (request.ByParent || rules.CleanupMs(r) > 0) {
		return registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: strings.TrimSpace(request.Reason + " (cleanup did not finish)")}
	}
	output := registry.ProcessAwaitOutput{
		Kind: registry.OutputFailure, Class: registry.ClassTimeout, Code: registry.FailureTimeout, Message: "the process took longer than it may",
	}
	if most := r.Policy.MaxFailures; most == 0 || r.Runs.Failures < most {
		if started := r.FirstStarted; started != nil && r.Disposition == registry.OwnerBound && (rules.KeepsKey(r.Unique, r.Serial) || r.OnFailure != "") {
			return registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{Writer: registry.WriterSweep, Owner: &started.Owner, EpochMs: r.UpdatedAtMs}}
		}
		return output
	}
	last := r.Runs.LastFailure
	output.Code, output.Message = last.Code, cmp.Or(last.Message, failureTexts[last.Code])
	if last.Code != registry.FailureAttemptTimeout {
		output.Class = registry.ClassExecution
	}
	return output
}

// failureTexts has the messages for the failures that the state machine records without one. They
// are stored in terminal events.
var failureTexts = map[string]string{
	registry.FailureLeaseExpired:   "the lease ran out: its holder was gone, or did not renew it",
	registry.FailureHolderDied:     "the program that ran the process died",
	registry.FailureAttemptTimeout: "the attempt took longer than it may",
}
