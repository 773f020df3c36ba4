package wire

import (
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// EventWatchToPB encodes a new watch. credit is the number of pages that the node may send.
func EventWatchToPB(id uint64, watch registry.EventWatch, credit uint32) *pb.EventWatch {
	return &pb.EventWatch{
		Id: id, ProcessId: watch.ProcessID, Life: watch.After.Life, AfterSequence: watch.After.Sequence,
		EventType: watch.EventType, EndOnly: watch.EndOnly, LargeValues: watch.LargeValues, Credit: credit,
	}
}

// EventWatchFromPB decodes a watch, ignoring its ID and credit.
func EventWatchFromPB(m *pb.EventWatch) registry.EventWatch {
	return registry.EventWatch{
		ProcessID: m.GetProcessId(), After: registry.EventCursor{Life: m.GetLife(), Sequence: m.GetAfterSequence()},
		EventType: m.GetEventType(), EndOnly: m.GetEndOnly(), LargeValues: m.GetLargeValues(),
	}
}

// EventsToPB encodes a page of events.
func EventsToPB(events []registry.ProcessEvent) []*pb.ProcessEvent {
	return rows(events, fillProcessEvent)
}

// EventsFromPB decodes a page of events.
func EventsFromPB(events []*pb.ProcessEvent) ([]registry.ProcessEvent, error) {
	d := new(decoder)
	return list(d, events, "events", (*decoder).processEvent), d.failure()
}

// ChangeCursorFromPB returns the zero cursor for nil.
func ChangeCursorFromPB(m *pb.ChangeCursor) registry.ChangeCursor {
	return new(decoder).changeCursor(m)
}

// WatchedChangesToPB encodes a page of changes.
func WatchedChangesToPB(page registry.WatchedChanges) *pb.WatchChangesResponse {
	return &pb.WatchChangesResponse{Changes: rows(page.Changes, fillProcessChange), Cursor: changeCursorToPB(&page.Cursor)}
}

// WatchedChangesFromPB decodes a page of changes.
func WatchedChangesFromPB(m *pb.WatchChangesResponse) (registry.WatchedChanges, error) {
	d := new(decoder)
	return registry.WatchedChanges{
		Changes: list(d, m.GetChanges(), "changes", (*decoder).processChange), Cursor: d.changeCursor(m.GetCursor()),
	}, d.failure()
}
