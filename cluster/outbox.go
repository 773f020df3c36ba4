package cluster

import (
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// delayRows turns the rows of a delivery for which the state has no room into rejections that the relay
// retries. The others proceed, and so does the delivery, which renews the lease and frees receipts.
func (s *stateQuota) delayRows(c *fsm.Command) {
	delivery, ok := c.Body.(*fsm.DeliverOutbox)
	if !ok {
		return
	}
	full := &registry.Error{Code: registry.CodeQuotaExceeded, Fields: registry.Fields{Field: "state", Detail: "the cluster's state is at its quota"}}
	s.replica.machine.Read(func(v fsm.View) {
		q := quotaCheck{View: v, quota: s.config.Limits.StateBytes, expected: v.Bytes() + uint64(s.proposed.Load())}
		if q.below(newWorkLevel) {
			return
		}
		for i, row := range delivery.Rows {
			if !q.admitsRow(row) {
				delivery.Rows[i] = fsm.OutboxRow{ID: row.ID, After: row.After, Refusal: full}
			}
		}
	})
}

func (q *quotaCheck) admitsRow(row fsm.OutboxRow) bool {
	switch {
	case row.Submit != nil:
		return q.admits(&fsm.Command{Body: row.Submit}, 0)
	case row.Signal != nil:
		signal := *row.Signal
		signal.ProcessID = q.ResolveID(signal.ProcessID)
		if job := q.Process(signal.ProcessID); job != nil && job.Status.State.Terminal() {
			return true // apply rejects it, so it need not wait for room
		}
		return q.admits(&fsm.Command{Body: &signal}, 0)
	}
	return true
}
