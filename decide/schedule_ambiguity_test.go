package decide

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

const ambiguousTimes, spelledOutTimes = "0 3 1-7 * */7", "0 3 1-7 * 0-7/7"

func (r *scheduleRig) rejectsAsAmbiguous(times string) {
	r.t.Helper()
	_, set := r.SetSchedule(r.t.Context(), *specOf(times))
	_, declared := r.DeclareSchedule(r.t.Context(), registry.ScheduleDeclaration{Spec: *specOf(times), Worker: "w", TTLMs: 90_000})
	for _, err := range []error{set, declared} {
		if registry.CodeOf(err) != registry.CodeInvalidArgument || !strings.Contains(err.Error(), "if you mean either, write") {
			r.t.Errorf("%s: got %v, want an error with the unambiguous spelling", times, err)
		}
	}
}

func TestAmbiguousExpression_IsRejected(t *testing.T) {
	r := newScheduleRig(t, december(t, "01 00:00"))
	r.rejectsAsAmbiguous(ambiguousTimes)
	r.declare(*specOf(spelledOutTimes))
	r.rejectsAsAmbiguous(ambiguousTimes)
}

func TestAmbiguousExpression_StoredScheduleKeepsRunning(t *testing.T) {
	r := newScheduleRig(t, december(t, "01 02:59"))
	r.declare(*specOf(spelledOutTimes))
	// The previous release would have stored this row.
	var row fsm.Schedule
	r.log.machine.Read(func(v fsm.View) { row = *v.Schedule(rigKey) })
	row.Declared = specOf(ambiguousTimes)
	r.log.apply(t, fsm.Command{Body: &fsm.ChangeSchedule{Row: row}})
	r.newLeader()

	r.declare(*specOf(ambiguousTimes))
	r.pass(time.Minute)
	r.run()
	if record := r.record(); record.Last == nil || len(record.Warnings) != 1 {
		t.Errorf("want a run and a warning: %+v", record)
	}
	r.rejectsAsAmbiguous("0 4 1-7 * */7")
	r.must(r.SetSchedule(t.Context(), *specOf(ambiguousTimes)))

	// During a deploy that corrects the expression, the old workers still declare theirs.
	r.must(nil, r.RemoveSchedule(t.Context(), rigKey))
	r.declare(*specOf(spelledOutTimes))
	r.declare(*specOf(ambiguousTimes))
}
