package work

import (
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// addTraceback completes the failure of a handler or step. An error has no stack unless it prints one, so a
// step falls back on the result of callersOf.
func (w *Worker) addTraceback(failure *jobs.Failure, err error, callers []uintptr) {
	switch {
	case w.noTracebacks && failure.Code == FailurePanic:
		failure.Message, _, _ = strings.Cut(failure.Message, "\n\ngoroutine ")
	case w.noTracebacks || failure.Code == FailurePanic: // the message has the stack
	default:
		failure.Traceback = printedStack(err)
		if failure.Traceback == "" && callers != nil {
			failure.Traceback = formatCallers(callers)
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

// callersOf returns the start of a step's function, and the stack of the goroutine that is making the call.
// The function itself runs on another one.
func callersOf(function any, w *workflow.Workflow) []uintptr {
	start := reflect.ValueOf(function).Pointer() + 1 // a frame has the address after its instruction
	return slices.Concat([]uintptr{start}, w.Callers())
}

// formatCallers lists the application's frames.
func formatCallers(callers []uintptr) string {
	frames := runtime.CallersFrames(callers)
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
