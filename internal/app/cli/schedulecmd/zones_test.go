//go:build slow

package schedulecmd

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestZones_RecordOfAnotherVersion(t *testing.T) {
	record := registry.ScheduleRecord{Spec: registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: "TZ=Europe/Berlin 0 3 1-7 * */7"}}}}
	if warnings := scheduleWarnings(&record); len(warnings) != 1 {
		t.Errorf("for the record of an older node: %q", warnings)
	}
	record.TZData = "2099a"
	if zoneOf(&record) != time.UTC {
		t.Error("times are shown by older rules than the schedule has")
	}
}
