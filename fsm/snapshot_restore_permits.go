package fsm

import (
	"fmt"
	"slices"
)

func (l *stateLoader) loadBudget(payload []byte) error {
	row, table := new(budget), &l.state.budgets
	if err := decodeMsgpack(payload, row); err != nil {
		return err
	}
	if last, _, _ := table.rows.Max(); row.ID <= last || table.members[row.ID] == 0 {
		return fmt.Errorf("the budget of process %q comes twice, out of order or without a process", row.ProcessID)
	}
	table.rows.Set(row.ID, row)
	return nil
}

func (l *stateLoader) loadPermit(payload []byte) error {
	w, s := new(permit), l.state
	if err := decodeMsgpack(payload, w); err != nil {
		return err
	}
	p, known := s.processes.Get(w.ProcessID)
	if last, ok := s.lines.permits.rows.Max(); !known || ok && !last.before(w) {
		return fmt.Errorf("a permit of process %q comes twice, out of order or without its process", w.ProcessID)
	}
	foreign := func(id uint64) bool { return !slices.Contains(p.budgets, id) }
	if !w.valid() || w.Ticket > s.LastTicket || slices.ContainsFunc(w.Budgets, foreign) {
		return fmt.Errorf("the permit %d of process %q is malformed", w.Ticket, w.ProcessID)
	}
	w.ProcessID = p.id
	s.lines.putPermit(nil, w)
	return nil
}

// valid reports whether the indexes can hold a permit.
func (w *permit) valid() bool {
	if w.State < permitWaiting || w.State > permitCut || len(w.Lenders) != len(w.LimitKeys) {
		return false
	}
	switch {
	case w.State != permitWaiting:
		return w.Queue == queueID{}
	case w.Queue.ofKey():
		return slices.Contains(w.LimitKeys, w.Queue.Name)
	case w.Queue.Type == queueOfBudget:
		return slices.Contains(w.Budgets, w.Queue.Budget)
	}
	return len(w.LimitKeys) > 0 && w.Queue == w.lane()
}

func (l *stateLoader) loadOpenedQueue(payload []byte) error {
	return loadInOrder(payload, l.opened, func(row opening) { l.opened.Set(row) })
}

// finishPermits is called when nothing else will open a queue.
func (l *stateLoader) finishPermits() error {
	table := &l.state.budgets
	if missing := len(table.members) - table.rows.Len(); missing > 0 {
		return fmt.Errorf("%d budgets are missing", missing)
	}
	l.state.lines.permits.opened = l.opened
	return nil
}
