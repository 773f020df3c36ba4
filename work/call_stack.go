package work

import (
	"reflect"
	"runtime"
)

// A function that ignores its context argument, and uses the one that it has captured, would give
// its inner steps the wrong scope. The compiler cannot see that mistake, but the stack can: the two
// functions below leave a mark on it.

//go:noinline
func markStep(fn func()) { fn() }

//go:noinline
func markHandler(fn func()) { fn() }

// stack describes the calling goroutine.
type stack struct {
	// steps counts the step functions that it is inside of.
	steps int
	// handler reports that it is the goroutine on which the handler was called.
	handler bool
}

func inspectStack() (s stack) {
	step, handler := reflect.ValueOf(markStep).Pointer(), reflect.ValueOf(markHandler).Pointer()
	var pcs [64]uintptr
	for skip, n := 0, len(pcs); n == len(pcs); skip += n {
		n = runtime.Callers(skip, pcs[:])
		for _, pc := range pcs[:n] {
			if f := runtime.FuncForPC(pc - 1); f != nil && f.Entry() == step {
				s.steps++
			} else if f != nil && f.Entry() == handler {
				s.handler = true
			}
		}
	}
	return s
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
