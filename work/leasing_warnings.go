package work

import (
	"log/slog"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// warnOnce logs a problem of the handler's code once per worker and job kind. It expects the journal's lock.
func (r *leased) warnOnce(message, step string) {
	kind := r.process.Identity.Kind
	if _, warned := r.shared.warned.LoadOrStore([2]string{message, kind}, true); !warned {
		r.logAfterUnlock(slog.LevelWarn, message, "kind", kind, "step", step)
	}
}

// maxWarnings keeps a loop from filling the journal with the warnings of one code.
const maxWarnings = 5

// warn logs a problem of the handler's code, and shows it on the job. It expects the journal's lock.
func (r *leased) warn(code, message string) {
	j := &r.journal
	if j.warnings == nil {
		j.warnings = make(map[string]int)
	}
	j.warnings[code]++
	if j.warnings[code] <= maxWarnings {
		r.logAfterUnlock(slog.LevelWarn, message, "code", code)
		r.recordWarning(code, message)
	}
}

// recordWarning ignores errors, since a warning is no reason to lose a result.
func (r *leased) recordWarning(code, message string) {
	if err := r.append(r.lease.Context(), journal.Warning(code, message)); err != nil {
		r.logAfterUnlock(slog.LevelDebug, "failed to record job warning", "error", err)
	}
}
