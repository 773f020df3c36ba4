package leasing

import (
	"log/slog"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// WarnOnce logs a problem of the handler's code once per worker and job kind. It expects the journal's lock.
func (a *Attempt) WarnOnce(message string, args ...any) {
	kind := a.Process.Identity.Kind
	if _, warned := a.Shared.warned.LoadOrStore([2]string{message, kind}, true); !warned {
		a.LogAfterUnlock(slog.LevelWarn, message, append([]any{"kind", kind}, args...)...)
	}
}

// maxWarnings keeps a loop from filling the journal with the warnings of one code.
const maxWarnings = 5

// Warn logs a problem of the handler's code, and shows it on the job. It expects the journal's lock.
func (a *Attempt) Warn(code, message string) {
	j := &a.Journal
	if j.warnings == nil {
		j.warnings = make(map[string]int)
	}
	j.warnings[code]++
	if j.warnings[code] <= maxWarnings {
		a.LogAfterUnlock(slog.LevelWarn, message, "code", code)
		a.RecordWarning(code, message)
	}
}

// RecordWarning ignores errors, since a warning is no reason to lose a result.
func (a *Attempt) RecordWarning(code, message string) {
	if err := a.Append(a.Lease.Context(), journal.Warning(code, message)); err != nil {
		a.LogAfterUnlock(slog.LevelDebug, "failed to record job warning", "error", err)
	}
}
