package workflow

import (
	"fmt"
	"reflect"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
)

// runBranch is the first frame of every branch, which tells its goroutine from the application's own.
//
//go:noinline
func runBranch(b *branch, main func()) {
	callMain(main)
	runtime.KeepAlive(b) // so that a stack trace shows the argument
}

// callMain leaves runBranch with one return address, even if the compiler specializes this call.
//
//go:noinline
func callMain(main func()) { main() }

// RunHandler marks the goroutine of a plain handler while fn runs.
//
//go:noinline
func RunHandler(fn func()) { callMain(fn) }

// Role is what a goroutine is to a workflow.
type Role int

// The roles. Steps and the application's own goroutines have none.
const (
	NoRole Role = iota
	Branch
	Handler
)

// CallerRole returns the role of the calling goroutine.
func CallerRole() Role {
	return InspectStack().Role
}

// InBranch reports whether the caller is workflow code.
func InBranch() bool { return CallerRole() == Branch }

// These are the return addresses in runBranch and RunHandler, and where a panic calls deferred functions. Every
// call looks for them, and comparing addresses is much faster than finding the function of each frame.
var (
	branchAddress  = returnAddress(2, func(fn func()) { runBranch(nil, fn) })
	handlerAddress = returnAddress(2, RunHandler)
	panicAddress   = returnAddress(1, func(fn func()) {
		defer fn()
		panic("to be recovered")
	})
)

// returnAddress returns that of the frame which lies depth calls above fn.
func returnAddress(depth int, caller func(fn func())) uintptr {
	var address [1]uintptr
	caller(func() {
		runtime.Callers(1+depth, address[:])
		_ = recover()
	})
	return address[0]
}

// Stack is what a call needs to know about its goroutine. Reading that is the most expensive part of a call.
type Stack struct {
	Role Role
	// panicking means that a panic has led to the call, as part of a deferred function.
	panicking bool
	innermost [32]uintptr
	depth     int
}

// InspectStack describes the calling goroutine.
func InspectStack() (s Stack) {
	const skipped = 2 // runtime.Callers and this function
	s.depth = runtime.Callers(skipped, s.innermost[:])
	var outer [len(s.innermost)]uintptr
	for skip, callers := skipped, s.innermost[:s.depth]; len(callers) > 0; callers = outer[:runtime.Callers(skip, outer[:])] {
		for _, address := range callers {
			switch address {
			case panicAddress:
				s.panicking = true
			case branchAddress:
				s.Role = Branch
				return s
			case handlerAddress:
				s.Role = Handler
				return s
			}
		}
		skip += len(callers)
	}
	return s
}

// Callers returns the innermost return addresses of the latest call.
func (w *Workflow) Callers() []uintptr { return w.stack.innermost[:w.stack.depth] }

// CallerLine returns the file and line from which the application has called package work or taken a lock.
func CallerLine() string {
	work := strings.TrimSuffix(reflect.TypeFor[branch]().PkgPath(), "/internal/workflow")
	module := strings.TrimSuffix(work, "/work")
	ours := []string{
		work + ".", work + "/worksql.", work + "/internal/workflow.", work + "/internal/leasing.",
		module + "/client.", module + "/internal/core/locks.", "runtime.",
	}
	var callers [32]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if !slices.ContainsFunc(ours, func(prefix string) bool { return strings.HasPrefix(frame.Function, prefix) }) {
			return fmt.Sprintf("%s:%d", frame.File, frame.Line)
		}
	}
	// In `go work.Do(…)`, only the go statement is the application's.
	stack := strings.TrimSpace(string(debug.Stack()))
	line, _, _ := strings.Cut(stack[strings.LastIndexByte(stack, '\t')+1:], " +0x")
	return line
}

// panicLine returns the file and line of the panic that the calling goroutine is handling.
func panicLine() string {
	var callers [128]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	for inPanic := false; ; {
		frame, more := frames.Next()
		if !more || inPanic && !strings.Contains(frame.Function, "runtime") {
			return fmt.Sprintf("%s:%d", frame.File, frame.Line)
		}
		inPanic = inPanic || frame.Function == "runtime.gopanic"
	}
}

// stack returns the lines at which a blocked branch is, or "". It serves only as part of a message.
func (b *branch) stack() string {
	const maxDumpBytes = 8 << 20
	dump := make([]byte, maxDumpBytes)
	firstFrame := fmt.Sprintf("workflow.runBranch(%p", b)
	for stack := range strings.SplitSeq(string(dump[:runtime.Stack(dump, true)]), "\n\n") {
		if frames, _, found := strings.Cut(stack, firstFrame); found {
			return strings.Join(regexp.MustCompile(`\t.*:\d+`).FindAllString(frames, -1), "\n")
		}
	}
	return ""
}
