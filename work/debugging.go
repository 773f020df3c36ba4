package work

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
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
// It is silent while [Run.Replaying]: it holds a line until the handler reaches its next recorded call. If the
// handler starts something new, fails or returns instead, the worker's logger gets the line after all.
func Logger(ctx context.Context, run *Run) *slog.Logger {
	w := Stream(ctx, run, logStream).(*streamWriter)
	if w.err != nil {
		return slog.Default()
	}
	w.lenient = true
	quiet := quietHandler{run.worker.logger.With("job", run.ID()).Handler(), w}
	return slog.New(slog.NewMultiHandler(slog.NewTextHandler(w, nil), quiet))
}

// addTraceback completes the failure of a handler, or of a step's function if that is not nil. An error has no
// stack unless it prints one, so a step falls back on its function and the stack of its call.
func (w *Worker) addTraceback(failure *jobs.Failure, err error, function any) {
	switch {
	case w.noTracebacks && failure.Code == FailurePanic:
		failure.Message, _, _ = strings.Cut(failure.Message, "\n\ngoroutine ")
	case w.noTracebacks || failure.Code == FailurePanic: // the message has the stack
	default:
		failure.Traceback = printedStack(err)
		if failure.Traceback == "" && function != nil {
			failure.Traceback = callStack(function)
		}
	}
}

// printedStack returns the text of the innermost error that prints more lines for %+v, as those of
// github.com/pkg/errors do.
func printedStack(err error) string {
	for _, wrapped := range slices.Backward(errorTree(err)) {
		if _, formats := wrapped.(fmt.Formatter); !formats {
			continue
		}
		if text := fmt.Sprintf("%+v", wrapped); strings.Count(text, "\n") > strings.Count(fmt.Sprint(wrapped), "\n") {
			return text
		}
	}
	return ""
}

// callStack returns a function's first line and the application's frames of the calling goroutine.
func callStack(function any) string {
	const maxFrames = 64
	callers := make([]uintptr, maxFrames)
	callers[0] = reflect.ValueOf(function).Pointer() + 1 // a frame has the address after its instruction
	frames := runtime.CallersFrames(callers[:1+runtime.Callers(1, callers[1:])])
	ours := reflect.TypeFor[Run]().PkgPath()
	var text strings.Builder
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		hidden := func(prefix string) bool { return strings.HasPrefix(frame.Function, prefix) }
		if !slices.ContainsFunc([]string{ours + ".", ours + "/worksql.", "runtime.", "runtime/"}, hidden) {
			fmt.Fprintf(&text, "%s\n\t%s:%d\n", frame.Function, frame.File, frame.Line)
		}
	}
	return text.String()
}

// recordLastNote tries once, since the failure matters more. The attempt is over, so its copy of the journal
// does not need the note.
func (r *Run) recordLastNote(note *journal.Entry) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.lease.Context()), min(releaseTimeout, r.lease.TrustLeft()/2))
	defer cancel()
	request, err := note.Request()
	if err == nil {
		_, err = r.lease.Append(ctx, request)
	}
	if err != nil {
		r.worker.logger.Debug("failed to record note", "job", r.process.ID, "note", note.Kind, "error", err)
	}
}
