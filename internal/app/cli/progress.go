package cli

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// notice prints a line on stderr, except with --output json, whose callers parse stderr.
func (a *app) notice(format string, args ...any) {
	if a.output == outputText {
		fmt.Fprintln(a.stderr, "holdfast: "+oneLine(fmt.Sprintf(format, args...)))
	}
}

// every calls report at an interval, unless notices are off, until stop is called. stop waits for a
// call in progress.
func (a *app) every(interval time.Duration, report func()) (stop func()) {
	if a.output != outputText {
		return func() {}
	}
	stopped := make(chan struct{})
	var reporting sync.WaitGroup
	reporting.Go(func() {
		for {
			select {
			case <-time.After(interval):
				report()
			case <-stopped:
				return
			}
		}
	})
	return func() {
		close(stopped)
		reporting.Wait()
	}
}

// progress returns a function that prints done and total, if done has changed since its last call.
func (a *app) progress(format string, done *atomic.Int64, total int) func() {
	last := int64(-1)
	return func() {
		if now := done.Load(); now != last {
			last = now
			a.notice(format, now, total)
		}
	}
}

// lockedWriter makes a writer safe for concurrent use.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}
