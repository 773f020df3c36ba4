//go:build slow

package schedulecmd

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestZoneOf_NewerRules(t *testing.T) {
	record := registry.ScheduleRecord{Spec: registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: "TZ=Europe/Berlin 0 3 1-7 * */7"}}}}
	record.TZData = "2099a"
	if zoneOf(&record) != time.UTC {
		t.Error("times are shown by older rules than the schedule has")
	}
}
