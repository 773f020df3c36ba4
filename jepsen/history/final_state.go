package history

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// Ends is the final state of a run according to its last reads. Streams must catch up with it once
// writes have stopped.
type Ends struct {
	Processes map[string]ProcessEnd
	// Revision is the greatest revision in any response.
	Revision uint64
}

// ProcessEnd is the final state of one process.
type ProcessEnd struct {
	// Life is the generation, or 0 if the process does not exist.
	Life uint64
	// Log is the complete event log.
	Log []registry.ProcessEvent
	// Record and Read are the operations that read the record and the log.
	Record, Read *Op
}

// EndsOf extracts the final state from a run's operations.
func EndsOf(ops []*Op) Ends {
	e := Ends{Processes: make(map[string]ProcessEnd)}
	for _, o := range ops {
		if !o.Judged() {
			continue
		}
		e.Revision = max(e.Revision, o.Info.Revision)
		switch call := o.Call.(type) {
		case model.GetProcess:
			end := e.Processes[call.ProcessID]
			if end.Record == nil || o.InvokeNs > end.Record.InvokeNs {
				end.Record, end.Life = o, 0
				if o.Outcome == OK {
					end.Life = o.Answer.Record.Life
				}
				e.Processes[call.ProcessID] = end
			}
		case model.EventsAfter:
			end := e.Processes[call.ProcessID]
			if call.After == 0 && (end.Read == nil || o.InvokeNs > end.Read.InvokeNs) {
				end.Read, end.Log = o, o.Answer.Events
				e.Processes[call.ProcessID] = end
			}
		}
	}
	return e
}

// Behind describes how far an open stream lags the final state. It returns "" if the stream has
// caught up.
func (e Ends) Behind(s *Stream) string {
	if s.Process == "" {
		if last := s.Revision(); last < e.Revision {
			return fmt.Sprintf("it has reached revision %d of %d", last, e.Revision)
		}
		return ""
	}
	end, life, last := e.Processes[s.Process], s.Life, s.Sequence
	if n := len(s.Items); n > 0 {
		life, last = s.Items[n-1].Life, s.Items[n-1].Event.Sequence
	}
	if end.Record == nil || end.Read == nil {
		return ""
	}
	if end.Life == 0 || life != 0 && life != end.Life {
		return fmt.Sprintf("it is still in generation %d, but the latest is %d", life, end.Life)
	}
	for i := len(end.Log) - 1; i >= 0 && end.Log[i].Sequence > last; i-- {
		if !s.EndOnly || end.Log[i].Semantics.Terminal != nil {
			return fmt.Sprintf("it has reached event %d, but the log has event %d", last, end.Log[i].Sequence)
		}
	}
	return ""
}

// Revision returns the revision that a feed has reached, or 0 if that is not known yet.
func (s *Stream) Revision() uint64 {
	text := s.Cursor
	if n := len(s.Items); n > 0 {
		if change := s.Items[n-1].Change; change != nil {
			return change.Revision
		}
		text = s.Items[n-1].Cursor
	}
	cursor, err := registry.ParseChangeCursor(text)
	if err != nil {
		return 0
	}
	return cursor.Revision
}

// Ends returns the final state according to the reads so far.
func (r *Recorder) Ends() Ends {
	r.mu.Lock()
	defer r.mu.Unlock()
	return EndsOf(r.history.Ops)
}

// AllCaughtUp reports whether every open stream has caught up with e.
func (r *Recorder) AllCaughtUp(e Ends) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.history.Streams {
		if !s.Over() && e.Behind(s) != "" {
			return false
		}
	}
	return true
}
