package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// FinishProcesses is the command for spec 5.48.
type FinishProcesses struct {
	Ends []FencedEnd `codec:"1,omitempty"`
}

// FencedEnd is the completion of one process, with the fence of its attempt.
type FencedEnd struct {
	Complete     CompleteProcess `codec:"1"`
	LeaseToken   string          `codec:"2,omitempty"`
	FencingToken uint64          `codec:"3,omitempty"`
}

func (*FinishProcesses) Kind() Kind { return KindFinishProcesses }

func (c *FinishProcesses) processes() (ids []string) {
	for i := range c.Ends {
		ids = append(ids, c.Ends[i].Complete.ProcessID)
	}
	return ids
}

func (c *FinishProcesses) apply(s *state, _ Command) (result Result) {
	s.changes = slices.Grow(s.changes, 2*len(c.Ends))
	for i := range c.Ends {
		end := &c.Ends[i]
		fenced := Command{Fence: &registry.Fence{LeaseToken: end.LeaseToken, FencingToken: end.FencingToken}}
		if completed := end.Complete.apply(s, fenced); completed.Refusal != nil {
			result.RefusedEnds = append(result.RefusedEnds, registry.RefusedEnd{Index: uint64(i), Refusal: completed.Refusal})
		} else {
			s.giveBack(completed.Process)
		}
	}
	return result
}
