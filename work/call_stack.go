package work

import (
	"reflect"
	"runtime"
)

// A step's function may ignore its context argument, and use the one that it has captured. The compiler
// cannot see that mistake, but the stack can: markStep leaves a mark on it.
//
//go:noinline
func markStep(fn func()) { fn() }

// inStep reports whether the calling goroutine is inside the function of a step.
func inStep() bool {
	mark := reflect.ValueOf(markStep).Pointer()
	var callers [64]uintptr
	for skip, n := 0, len(callers); n == len(callers); skip += n {
		n = runtime.Callers(skip, callers[:])
		for _, address := range callers[:n] {
			if f := runtime.FuncForPC(address - 1); f != nil && f.Entry() == mark {
				return true
			}
		}
	}
	return false
}

// growStack gives a new goroutine the stack that an attempt needs. Growing it later, in two steps and with
// many frames to move, would take as long as a short handler.
//
//go:noinline
func growStack() {
	var frame [5 << 10]byte
	keepFrame(frame[:])
}

//go:noinline
func keepFrame([]byte) {}
