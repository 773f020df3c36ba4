package fsm

import "github.com/holdfast-registry/holdfast/registry"

// AcceptLoss is proposed when an operator has confirmed that acknowledged writes were lost.
// Revisions and fencing tokens resume from First, which is above every value that the lost history
// could have issued. It is always the only command in its entry.
type AcceptLoss struct {
	First uint64 `codec:"1,omitempty"`
}

func (*AcceptLoss) Kind() Kind { return KindAcceptLoss }

func (c *AcceptLoss) apply(s *state, _ Command) Result {
	s.Revision, s.Fencing = max(s.Revision, c.First), max(s.Fencing, c.First)
	s.GivenUp = s.Revision
	return Result{}
}

// Claimant returns the owner on whose behalf the command requests a lease, or nil if it does not.
func (c *Command) Claimant() *registry.LeaseOwnerIdentity {
	switch body := c.Body.(type) {
	case *ClaimProcessLease:
		return &body.Owner
	case *ReclaimProcessLease:
		return &body.Owner
	case *ClaimNextLease:
		return &body.Owner
	case *Batch:
		for i := range body.commands {
			if claimant := body.commands[i].Claimant(); claimant != nil {
				return claimant
			}
		}
	}
	return nil
}

// Lacks reports whether the state has lost the write that another state had at this revision under
// this history ID; see [History]. It returns false if the loss has been accepted, or if the history
// does not reach back that far.
func (v View) Lacks(revision, word uint64) bool {
	if revision <= v.state.GivenUp {
		return false
	}
	has, known := v.History().Has(revision, word)
	return known && !has
}
