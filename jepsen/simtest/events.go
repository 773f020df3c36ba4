package simtest

import "time"

// An event is a step of the protocol at one node. Faults begin and end on events, because a fault at a
// random time would rarely hit an election, which takes milliseconds.
type event struct {
	name eventName
	node string
}

type eventName string

const (
	termStored          eventName = "a term is stored"
	voteStored          eventName = "a vote is stored"
	snapshotStored      eventName = "a snapshot is stored"
	configurationStored eventName = "a configuration is stored"
	entriesRemoved      eventName = "entries are removed"
	transferBegun       eventName = "a transfer begins"
	takeoverBegun       eventName = "a takeover begins"
	nodeCrashed         eventName = "a node has crashed in a write"
	nodeStarted         eventName = "a node has started"
)

var eventNames = []eventName{termStored, voteStored, snapshotStored, configurationStored, entriesRemoved, transferBegun, takeoverBegun, nodeStarted}

// eventOfWrite has the event that follows a write, by the name of that write.
var eventOfWrite = map[string]eventName{"CurrentTerm": termStored, "LastVoteTerm": voteStored, "snapshots": snapshotStored, logRemoval: entriesRemoved}

func (p *process) publish(name eventName) {
	if !p.exited() {
		_ = p.simulation.events.pass(event{name, p.id}) // no interceptor drops an event
	}
}

// awaitEvent returns the next matching event, or the zero value after limit or once stop is closed.
func (s *simulation) awaitEvent(matches func(event) bool, limit time.Duration, stop <-chan struct{}) event {
	seen := make(chan event, 1)
	defer s.events.intercept(func(e event) error {
		if matches(e) {
			select {
			case seen <- e:
				// The caller reacts before the node takes its next step.
				time.Sleep(time.Microsecond)
			default:
			}
		}
		return nil
	})()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case e := <-seen:
		return e
	case <-timer.C:
	case <-stop:
	}
	return event{}
}
