package work

import (
	"cmp"
	"context"
	"errors"
	"math"
	"runtime/debug"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/simhook"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// reportInterval lets several reports fail before the leader drops a worker from its list.
	reportInterval = 15 * time.Second
	modulePath     = "github.com/holdfast-registry/holdfast"
)

// reportSelf keeps the worker's entry in `holdfast worker list` up to date until ctx is canceled.
// Claims would not do, because a worker whose slots are all in use makes none. Spec 5.51.
func (w *Worker) reportSelf(ctx context.Context) {
	c, ok := w.registry.(*client.Client)
	if !ok {
		return
	}
	host, _ := simhook.Hostname()
	report := registry.WorkerReport{
		Kinds: w.kinds(), Host: host, Version: libraryVersion(), Slots: uint32(min(w.concurrency, math.MaxInt32)),
	}
	for {
		report.Owner = client.LocalOwner(w.id)
		report.Hung = uint32(w.hung.Load())
		err := c.ReportWorker(ctx, report)
		if report.Hung > 0 && errors.Is(err, registry.ErrUnsupported) { // 0.3.0 lacks only that field
			report.Hung = 0
			err = c.ReportWorker(ctx, report)
		}
		wait := reportInterval
		// Jobs do not depend on a report, and failing claims are logged already.
		if retry.Permanent(err) {
			wait = retry.UpgradeInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-w.reportDue:
		case <-time.After(wait):
		}
	}
}

// libraryVersion returns the version of this module in the running binary.
func libraryVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range append([]*debug.Module{&info.Main}, info.Deps...) {
			if module.Path == modulePath {
				return cmp.Or(cmp.Or(module.Replace, module).Version, "(devel)")
			}
		}
	}
	return ""
}
