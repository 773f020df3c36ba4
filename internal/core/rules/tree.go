package rules

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// ForcedCancel reports whether a cancel request with this replay key is a
// [registry.ForcedCancelRequest]. The key decides, because the payload belongs to the caller.
func ForcedCancel(processID, replayKey string) bool {
	return strings.HasPrefix(replayKey, "process:"+processID+":cancel_requested:") && strings.HasSuffix(replayKey, ":forced")
}

func validateParent(r *registry.ProcessRegistration) error {
	if r.Parent == nil {
		return nil
	}
	if cause := r.Provenance.CausedBy; cause == nil || cause.Kind != registry.CausalProcess {
		return invalid("parent", "parent needs provenance.caused_by of type process, which names the parent")
	}
	return cmp.Or(validateText("parent.name", r.Parent.Name, registry.MaxReplayKeyBytes), validateText("parent.key_id", r.Parent.KeyID, registry.MaxReplayKeyBytes))
}

func validateChildWaits(waits []registry.ChildWait) error {
	if len(waits) > registry.MaxChildWaits {
		return tooLarge("parking.children", "entries", registry.MaxChildWaits, len(waits))
	}
	total := 0
	for i, wait := range waits {
		field := fmt.Sprintf("parking.children[%d].process_ids", i)
		total += len(wait.ProcessIDs)
		if total > registry.MaxChildren {
			return tooLarge("parking.children", "process IDs", registry.MaxChildren, total)
		}
		if len(wait.ProcessIDs) == 0 {
			return invalid(field, "%s is empty: name the children to wait for", field)
		}
		for k, id := range wait.ProcessIDs {
			if err := ValidateID(field, id); err != nil {
				return err
			}
			if k > 0 && wait.ProcessIDs[k-1] >= id {
				return invalid(field, "%s are not in ascending order: `%s` comes before `%s`", field, wait.ProcessIDs[k-1], id)
			}
		}
	}
	return nil
}
