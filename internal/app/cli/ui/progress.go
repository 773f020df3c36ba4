package ui

import (
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/node"
)

// Remark prints a line on stderr, except with --output json, whose callers parse stderr. For anything
// that may be wrong, use [Terminal.Warn].
func (term *Terminal) Remark(text string) {
	if term.Format == FormatText {
		fmt.Fprintln(term.Stderr, OneLine(text))
	}
}

// Notice prints a remark that starts with "holdfast: ".
func (term *Terminal) Notice(format string, args ...any) {
	term.Remark("holdfast: " + fmt.Sprintf(format, args...))
}

// Warn reports that something may be wrong, in every output format. If the output or the log is JSON,
// a plain line would break its parser, so the warning is a JSON log record.
func (term *Terminal) Warn(format string, args ...any) {
	if term.Format == FormatText && term.LogFormat != FormatJSON {
		term.Notice("warning: "+format, args...)
		return
	}
	node.NewLog(term.Stderr, slog.LevelWarn, true).Logger().Warn(fmt.Sprintf(format, args...))
}

// Every calls report at an interval, unless notices are off, until stop is called. stop waits for a
// call in progress.
func (term *Terminal) Every(interval time.Duration, report func()) (stop func()) {
	if term.Format != FormatText {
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

// Progress returns a function that prints done and total, if done has changed since its last call.
func (term *Terminal) Progress(format string, done *atomic.Int64, total int) func() {
	last := int64(-1)
	return func() {
		if now := done.Load(); now != last {
			last = now
			term.Notice(format, now, total)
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

// ProgressLine rewrites one line on a terminal. Elsewhere it writes nothing.
type ProgressLine struct {
	to    io.Writer
	next  time.Time
	shown bool
}

func (term *Terminal) NewProgress() *ProgressLine {
	if IsTerminal(term.Stderr) {
		return &ProgressLine{to: term.Stderr, next: time.Now().Add(time.Second)}
	}
	return &ProgressLine{}
}

func (p *ProgressLine) Show(format string, args ...any) {
	if p.to == nil || time.Now().Before(p.next) {
		return
	}
	fmt.Fprintf(p.to, "\r"+format, args...)
	p.next, p.shown = time.Now().Add(200*time.Millisecond), true
}

func (p *ProgressLine) End() {
	if p.shown {
		fmt.Fprintln(p.to)
	}
}

// LockStderr makes Stderr safe for concurrent use.
func (term *Terminal) LockStderr() { term.Stderr = &lockedWriter{w: term.Stderr} }
