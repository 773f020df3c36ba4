package node

import (
	"bytes"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// LogLevels maps level names to levels.
var LogLevels = map[string]slog.Level{"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError}

// recentLogBytes is how much of the log is kept in memory, for Diagnose.
const recentLogBytes = 1 << 20

// Log is a node's log. Its level can be changed at run time, and it keeps recent lines in memory.
// It is safe for concurrent use.
type Log struct {
	handler    slog.Handler
	out        io.Writer
	configured slog.Level
	level      slog.LevelVar

	mu sync.Mutex
	// reset restores the configured level.
	reset *time.Timer
	// recent is the end of the log, at most recentLogBytes long.
	recent []byte
}

// NewLog writes lines of this level and above to out, as JSON or as text.
func NewLog(out io.Writer, level slog.Level, json bool) *Log {
	l := &Log{out: out, configured: level}
	l.level.Set(level)
	options := &slog.HandlerOptions{Level: &l.level}
	if json {
		l.handler = slog.NewJSONHandler(logWriter{l}, options)
	} else {
		l.handler = slog.NewTextHandler(logWriter{l}, options)
	}
	return l
}

// Logger returns a logger that writes here.
func (l *Log) Logger() *slog.Logger { return slog.New(l.handler) }

// logWriter gets one line with each Write.
type logWriter struct{ l *Log }

func (w logWriter) Write(line []byte) (int, error) {
	w.l.keep(line)
	return w.l.out.Write(line)
}

func (l *Log) keep(line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recent = append(l.recent, line...)
	l.recent = l.recent[max(0, len(l.recent)-recentLogBytes):]
}

// Recent returns the last lines.
func (l *Log) Recent() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := bytes.Clone(l.recent)
	if len(l.recent) == recentLogBytes {
		// The first line may have lost its beginning.
		lines = lines[bytes.IndexByte(lines, '\n')+1:]
	}
	return lines
}

// SetLevel changes the level for the given duration, or indefinitely if that is 0. An empty name
// selects the configured level.
func (l *Log) SetLevel(name string, during time.Duration) error {
	level, ok := LogLevels[name]
	if name == "" {
		level = l.configured
	} else if !ok {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "level"}, "invalid log level %q: must be debug, info, warn or error", rules.CutText(name, 32))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.reset != nil {
		l.reset.Stop()
		l.reset = nil
	}
	l.level.Set(level)
	if during > 0 && level != l.configured {
		var reset *time.Timer
		reset = time.AfterFunc(during, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.reset == reset {
				l.level.Set(l.configured)
			}
		})
		l.reset = reset
	}
	return nil
}
