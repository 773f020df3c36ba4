package work

import (
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
)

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
		if !slices.ContainsFunc([]string{ours + ".", ours + "/worksql.", ours + "/internal/workflow.", ours + "/internal/leasing.", "runtime.", "runtime/"}, hidden) {
			fmt.Fprintf(&text, "%s\n\t%s:%d\n", frame.Function, frame.File, frame.Line)
		}
	}
	return text.String()
}
