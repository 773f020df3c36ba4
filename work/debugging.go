package work

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// StepTitle gives the step a display name of up to 256 bytes, for the console and `holdfast job history`. Unlike
// the step's name, it can change at any time.
func StepTitle(title string) StepOption { return func(o *stepOptions) { o.details.Title = title } }

// StepArguments records the first 1 KiB of the values, as JSON, with each run of the step. Whoever may read the
// job can read them, so leave out secrets.
func StepArguments(values ...any) StepOption {
	texts := make([]string, len(values))
	for i, value := range values {
		text, err := journal.Marshal(value)
		if err != nil {
			text = fmt.Appendf(nil, "<%T>", value)
		}
		texts[i] = string(text)
	}
	return func(o *stepOptions) { o.details.Arguments = strings.Join(texts, ", ") }
}

// WithoutTracebacks keeps the worker from storing stack traces with failures, including those of panics. By
// default, every role that may read a job, except session, can read the function names and file paths in them.
func WithoutTracebacks() WorkerOption { return func(o *workerOptions) { o.noTracebacks = true } }

// logStream is the stream that the console shows beside a step.
const logStream = "log"

// Logger returns a logger whose lines go to the worker's logger, and at the levels from Info to the job's stream
// "log". Call it inside a step, with that step's context, and the console shows the lines with the step. Unlike
// a [Stream], it never fails the job.
//
// It is silent while [Run.Replaying].
func Logger(ctx context.Context, run *Run) *slog.Logger {
	if present(ctx, "run", run) != nil {
		return slog.Default()
	}
	a := run.current()
	if !a.hasHandler() {
		return slog.New(a.logHandler())
	}
	step := run.stepOf(ctx)
	if step == nil {
		return run.attempt.engine.logger(ctx)
	}
	stream := &streamWriter{step: step, name: logStream, lenient: true}
	return slog.New(slog.NewMultiHandler(slog.NewTextHandler(stream, nil), a.logHandler()))
}
