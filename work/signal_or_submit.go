package work

import (
	"cmp"
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// SignalOrSubmit sends a signal to the unfinished job of a kind that has the [Unique] key, or submits
// the job with that signal if there is none. Its handler receives the signal with [OnSignal].
//
// If the job completes before it has read the signal, a successor gets it, which has the input and
// options of the latest such call: see [registry.ProcessRuns]. A job that fails keeps it for a
// continue. While the holder of the key is being canceled, the call waits, until ctx is done.
//
// An [ID] belongs to this one call, and makes it safe to repeat. The input can have at most
// [registry.MaxJSONBytes].
//
// Errors: those of [registry.Conversations.SignalOrRegister].
func SignalOrSubmit(ctx context.Context, r registry.Conversations, kind, key string, input any, name string, value any, opts ...Option) (Job, error) {
	text, valueErr := encodeWhole("value", value)
	registration, err := newRegistration(kind, input, append([]Option{Unique(key)}, opts...))
	if err = cmp.Or(present(ctx, "registry", r), err, rules.ValidateUTF8("name", name), valueErr); err != nil {
		return Job{}, err
	}
	ctx, ends := beginSubmit(ctx, &registration)
	submitted, err := jobs.SignalOrSubmit(ctx, ctx, r, registration, name, text)
	job := jobOf(submitted.ProcessRecord)
	job.Duplicate = submitted.Duplicate
	ends.call(job, err)
	return job, err
}
