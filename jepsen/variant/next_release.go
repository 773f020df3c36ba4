package variant

import (
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/fsm"
)

// Next returns the edits that simulate the next release, for upgrade tests: a new storage format
// with a new command kind and new fields, a reworded error message, and a different page size
// limit. Where possible, the edits are anchored to text that stays the same as the source grows.
func Next() []Edit {
	newest, next := strconv.Itoa(int(fsm.NewestFormat)), strconv.Itoa(int(fsm.NewestFormat)+1)
	edits := []Edit{
		{File: "fsm/format.go", Old: "NewestFormat uint32 = " + newest, New: "NewestFormat uint32 = NEXT"},
		{File: "fsm/next.go", New: `package fsm

// KindTouch moves the clock as a tick does, and counts how often it did.
const KindTouch Kind = 9999

type Touch struct{}

func init() {
	touch := kinds[KindTick]
	touch.body, touch.format = empty[Touch], NEXT
	kinds[KindTouch] = touch
}

func (*Touch) Kind() Kind { return KindTouch }

func (*Touch) apply(s *state, _ Command) Result {
	s.Touches++
	return Result{}
}
`},
		{File: "fsm/state.go", Old: "type Position struct {\n", New: "type Position struct {\n\tTouches uint64 `codec:\"99,omitempty,format=NEXT\"`\n"},
		// A new row field, maintained by a new rule.
		{File: "fsm/process_row.go", Old: "type row struct {\n", New: "type row struct {\n\tLeases uint64 `codec:\"99,omitempty,format=NEXT\"`\n"},
		{File: "fsm/process_row.go", Old: "type process struct {\n", New: "type process struct {\n\tleases uint64\n"},
		{File: "fsm/process_row.go", Old: "\tif r.WokenBy != \"\" {\n", New: "\tp.leases = r.Leases\n\tif r.WokenBy != \"\" {\n"},
		{File: "fsm/process_row.go", Old: "\tif p.externalRef != nil {\n\t\tr.RefHash", New: "\tr.Leases = p.leases\n\tif p.externalRef != nil {\n\t\tr.RefHash"},
		{File: "fsm/lease.go", Old: "func (s *state) putLease(old, p *process) Result {\n", New: "func (s *state) putLease(old, p *process) Result {\n\tif s.Format >= NEXT {\n\t\tp.leases++\n\t}\n"},
		{File: "fsm/error_messages.go", Old: "is missing or expired", New: "is not there any more"},
		{File: "registry/list.go", Old: "MaxPageBytes    = 1 << 20", New: "MaxPageBytes    = 1 << 16"},
		// The leader proposes the new kind instead of a tick as soon as the format allows it.
		{
			File: "cluster/proposer.go", Old: "encoded, err = r.machine.Encode(command)",
			New: "encoded, err = r.machine.Encode(fsm.Command{Body: &fsm.Touch{}})\n\t\tif err != nil || command.Body.Kind() != fsm.KindTick {\n\t\t\tencoded, err = r.machine.Encode(command)\n\t\t}",
		},
	}
	for i := range edits {
		edits[i].New = strings.ReplaceAll(edits[i].New, "NEXT", next)
	}
	return edits
}
