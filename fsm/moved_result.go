package fsm

// This file finds the step results that a leader has moved to the value store. See spec 11.4.

// MovedResult returns the row from which a node can restore a step result of a process. It also finds
// that of a deleted generation, which the archive may still need.
func (v View) MovedResult(processID, sha256 string) (Value, bool) {
	t := &v.state.values
	row := t.first(processID, sha256)
	if row == nil {
		t.released.Ascend(&Value{SHA256: sha256}, func(next *Value) bool {
			row = next
			return false
		})
	}
	if row == nil || !row.Moved || row.SHA256 != sha256 {
		return Value{}, false
	}
	return *row, true
}

// AnyReleasedResult returns a moved result of a deleted generation.
func (v View) AnyReleasedResult() (Value, bool) {
	row, ok := v.state.values.released.Min()
	if !ok {
		return Value{}, false
	}
	return *row, true
}

// listedSize is [event.size] in a page, in which a node restores moved results.
func (v View) listedSize(e *event) int {
	if e.Large != nil {
		if _, moved := v.MovedResult(e.ProcessID, e.Large.SHA256); moved {
			return e.size() + int(e.Large.Size)
		}
	}
	return e.size()
}
