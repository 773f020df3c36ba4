package cli

import (
	"testing"
	"time"
)

func TestJobList_EndedWithinNeedsNoStatus(t *testing.T) {
	d := newDesk(t)
	d.nowMs = uint64(time.Now().UnixMilli())
	d.register("finished")
	d.register("unfinished")
	d.must("job", "cancel", "finished")
	d.shows(t, "job list --ended-within 1h --output json", `^\[ ?\{ ?"id": ?"finished"`)
	d.shows(t, "job list --ended-within 1h --status failed", `no jobs match`)
}
