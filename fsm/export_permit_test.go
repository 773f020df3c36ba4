package fsm

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
)

// Waiters returns the state of each permit that has not been granted.
func (m *Machine) Waiters() map[model.StepID]model.Standing {
	standings := map[permitState]model.Standing{permitWaiting: model.Waiting, permitHeld: model.Held, permitDormant: model.Dormant}
	waiters := map[model.StepID]model.Standing{}
	for _, w := range m.state.lines.permits.rows.Items() {
		if !w.started() { // two at one path make a standing that the model does not know
			waiters[model.StepID{ProcessID: w.ProcessID, Path: w.Path}] += standings[w.State]
		}
	}
	return waiters
}

// CheckNoPermits returns an error if anything is left of permits, budgets, windows or the pauses of steps.
func (m *Machine) CheckNoPermits() error {
	s, l := m.state, m.state.lines
	if l.permits.rows.Len()+l.permits.opened.Len()+s.budgets.rows.Len()+l.windows.Len()+l.pauseEnds.Len()+l.keys.Len() == 0 && l.permits.dump() == newPermits().dump() {
		return nil
	}
	return fmt.Errorf("left are the budgets %v, the windows %q, the pauses %v, the keys %q and the permits\n%s",
		s.budgets.rows.Keys(), l.windows.Keys(), l.pauseEnds.Items(), l.keys.Keys(), l.permits.dump())
}

// dump has everything that is derived from the permits, as a text.
func (t *permits) dump() string {
	var out strings.Builder
	fmt.Fprintln(&out, t.counts, t.loans, t.reserved, t.bytes)
	for i, index := range []tree[*permit]{t.lapses, t.ready} {
		for _, w := range index.Items() {
			fmt.Fprintln(&out, i, *w)
		}
	}
	for i, index := range []tree[queued]{t.queues, t.starving} {
		for _, entry := range index.Items() {
			fmt.Fprintln(&out, i, entry.queue, entry.place, *entry.permit)
		}
	}
	return out.String()
}

// permits checks that budgets and permits belong to processes, and that only a live lease has running steps.
func (c *consistency) permits() {
	s, members := c.state, map[uint64]int{}
	s.processes.Scan(func(_ string, p *process) bool {
		for _, id := range p.budgets {
			members[id]++
		}
		return true
	})
	c.want(maps.Equal(members, s.budgets.members), "the budgets have the members %v, counted %v", members, s.budgets.members)
	c.want(slices.Equal(slices.Sorted(maps.Keys(members)), s.budgets.rows.Keys()), "the budgets %v have the members %v", s.budgets.rows.Keys(), members)
	c.want(len(s.permitEvents) == 0, "%d settlements or ends of leases have not been applied", len(s.permitEvents))
	for _, w := range s.lines.permits.rows.Items() {
		p, _ := s.processes.Get(w.ProcessID)
		c.want(p != nil && w.valid() && w.Ticket <= s.LastTicket, "the permit %+v is malformed, or has no process", *w)
		c.want(p == nil || w.State != permitRunning || p.leased() && p.fencing == w.Fencing, "the permit %+v has outlived its lease", *w)
	}
}
