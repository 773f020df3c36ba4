package work

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// A job that went on after its end (see registry.Lives) often meets newer code, which may not fit
// the results that it has kept.

// keptEvents is how many events the job took over from its earlier life.
func (r *Run) keptEvents() uint64 {
	if lives := r.process.PastLives; len(lives) > 0 {
		return lives[len(lives)-1].KeptEvents
	}
	return 0
}

// decodeKept reads the kept result of a step. inherited tells that an earlier life stored it.
func decodeKept[T any](run *Run, name string, kept registry.JSON, inherited bool) (value T, err error) {
	if err = json.Unmarshal(kept, &value); err != nil {
		err = fmt.Errorf("the kept result of step %q is no %T: %w", name, value, err)
	}
	if !inherited {
		return value, err
	}
	if err != nil { // each further attempt would tell the same
		return value, Fail(FailureStepChanged, fmt.Errorf("%w. To do the step again, continue the job with --from", err))
	}
	strict := json.NewDecoder(bytes.NewReader(kept))
	if strict.DisallowUnknownFields(); strict.Decode(new(T)) != nil {
		run.journal.mu.Lock()
		defer run.journal.mu.Unlock()
		run.journal.retyped = append(run.journal.retyped, name)
	}
	return value, nil
}

// tellOfKeptSteps logs the inherited steps that did not fit. It is for the attempt that succeeds:
// only then is it known that the handler will not ask for them.
func (w *Worker) tellOfKeptSteps(ctx context.Context, run *Run) {
	j := &run.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if run.keptEvents() == 0 || !j.complete && j.update(ctx, run) != nil {
		return
	}
	tell := func(message string, names []string) {
		if slices.Sort(names); len(names) > 0 {
			names = slices.Compact(names)
			w.logger.Warn(message, "job", run.process.ID, "steps", names[:min(len(names), registry.MaxPreviewed)])
		}
	}
	tell("the job has kept steps that its handler did not ask for: they were renamed or removed, or lie inside other steps", slices.Collect(maps.Values(j.unasked)))
	tell("the job has kept steps with fields that the types of its handler lack", j.retyped)
}
