package fsm

import "github.com/holdfast-registry/holdfast/registry"

// LastSequence returns the sequence of the generation's last event, or 0 if it has none.
func (l *Life) LastSequence() uint64 { return uint64(len(l.events)) }

// Event returns the event with a sequence, or nil. It must not be modified. The pointer identifies the
// event: it changes only when a snapshot is restored, and no other generation has it.
func (l *Life) Event(sequence uint64) *registry.ProcessEvent {
	if sequence == 0 || sequence > l.LastSequence() {
		return nil
	}
	return &l.events[sequence-1].ProcessEvent
}
