package decide

import (
	"context"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// addViews fills in the views of records that were read from v, if the caller has asked for them.
func addViews(ctx context.Context, v fsm.View, records []registry.ProcessRecord) {
	options := registry.OptionsFrom(ctx)
	if !options.View {
		return
	}
	for i := range records {
		records[i].View = viewOf(v, &records[i], options.Caller)
	}
}

func viewOf(v fsm.View, record *registry.ProcessRecord, caller *registry.Caller) *registry.ProcessView {
	view := jobs.ViewOf(record, v.Lease(record.ID, caller), v.Position().ClockMs)
	view.RanOnce = v.RanOnce(record.ID)
	if record.Serial != nil {
		blocker := v.Blocker(record.Serial.Key)
		view.Blocking = blocker == record.ID
		view.Blocked = blocker != "" && record.SerialWait != nil
	}
	if caller != nil && caller.Role == registry.RoleSession { // it may not read leases
		view.Holder = ""
	}
	return &view
}
