package client

import (
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxPositions is how many log positions a client remembers. One is not enough: a leader that has
// lost the client's write may reach a later revision under a history ID of its own.
const maxPositions = 8

// seen holds the latest positions that the client has observed, which it sends with every call. A
// cluster that lacks one of them has lost acknowledged writes, and grants this client no leases.
type seen struct {
	registry.Seen
	// lost is set while the cluster responds with HistoryLost. The positions are then retained,
	// across any number of leader changes, until an operator accepts the loss.
	lost bool
}

func (s *seen) learn(at registry.Position) {
	if at.Word == 0 {
		return
	}
	for i := len(s.Positions) - 1; i >= 0; i-- {
		if known := &s.Positions[i]; known.Word == at.Word {
			known.Revision = max(known.Revision, at.Revision)
			return
		}
	}
	if s.lost {
		return
	}
	if len(s.Positions) == maxPositions {
		s.Positions = slices.Delete(s.Positions, 0, 1)
	}
	s.Positions = append(s.Positions, at)
}

// askedForWork records the outcome of a call that can grant leases, and the highest fencing token
// granted. A batch counts only if it contains a claim.
func (c *Client) askedForWork(err error, answer any) {
	var granted []*registry.ProcessLease
	asked := true
	switch answer := answer.(type) {
	case registry.ProcessLeaseClaimOutcome:
		granted = append(granted, answer.Acquired)
	case registry.LockOutcome:
		granted = append(granted, answer.Acquired)
	case []registry.ClaimedProcess:
		for i := range answer {
			granted = append(granted, &answer[i].Lease)
		}
	case []registry.OperationAnswer:
		for _, one := range answer {
			if one.Claim != nil {
				granted = append(granted, one.Claim.Acquired)
			}
		}
		asked = len(granted) > 0
	}
	t := c.targets
	t.mu.Lock()
	defer t.mu.Unlock()
	if lost := errors.Is(err, registry.ErrHistoryLost); lost || err == nil && asked {
		t.seen.lost = lost
	}
	for _, lease := range granted {
		if lease != nil {
			t.seen.FencingToken = max(t.seen.FencingToken, lease.FencingToken)
		}
	}
}
