package raftfix

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// NewLogger returns a logger for hashicorp/raft that writes to logger.
func NewLogger(logger *slog.Logger) hclog.Logger {
	out := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	out.RegisterSink(&slogSink{logger: logger.With("component", "raft")})
	return out
}

// quiet lists the Raft messages that are demoted to debug level.
var quiet = map[string]bool{
	// A peer or this node closed a connection normally.
	"failed to decode incoming command": true,
	// The node has not joined a cluster yet, and logs what it is waiting for by itself.
	"no known peers, aborting election": true,
	// A peer has lost contact with the leader and this node has not. The leader already logs that
	// it cannot reach the peer.
	"rejecting pre-vote request since we have a leader": true,
}

// electionBegins is the Raft message whose arguments include the previous leader.
const electionBegins = "heartbeat timeout reached, starting election"

type slogSink struct {
	logger *slog.Logger
	// logged records when each message in repeated was last logged.
	logged sync.Map
}

// Accept implements [hclog.SinkAdapter].
func (s *slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	at := slog.LevelInfo
	switch level {
	case hclog.Trace, hclog.Debug:
		at = slog.LevelDebug
	case hclog.Warn:
		at = slog.LevelWarn
	case hclog.Error:
		// Raft logs an error whenever a peer is down, which is routine. The watchdogs log the
		// errors that need an operator.
		at = slog.LevelWarn
	}
	if quiet[msg] || s.repeats(msg, args) {
		at = slog.LevelDebug
	} else if msg == electionBegins && slices.Contains(args, any(raft.ServerID(""))) {
		at = slog.LevelInfo // a new cluster has no previous leader
	}
	for i := 1; i < len(args); i += 2 {
		// hclog formats these values lazily, so slog would print them raw.
		if f, ok := args[i].(hclog.Format); ok && len(f) > 0 {
			if text, ok := f[0].(string); ok {
				args[i] = fmt.Sprintf(text, f[1:]...)
			}
		}
	}
	if len(args) > 1 {
		if _, self := args[1].(*raft.Raft); self {
			args = args[2:] // the logger already has a node attribute
		}
	}
	s.logger.Log(context.Background(), at, msg, args...)
}

// repeated lists the messages that Raft logs on every attempt, twice a second, while a peer is down
// or no leader can be elected. The value names the argument that distinguishes occurrences.
var repeated = map[string]string{
	"failed to heartbeat to":                        "peer",
	"failed to appendEntries to":                    "peer",
	"failed to contact":                             "server-id",
	"failed to make requestVote RPC":                "target",
	"entering candidate state":                      "term",
	"Election timeout reached, restarting election": "",
}

// repeatInterval is how long repetitions of a message are demoted to debug level.
const repeatInterval = 30 * time.Second

// repeats reports whether the same message was logged within repeatInterval.
func (s *slogSink) repeats(msg string, args []any) bool {
	about, ok := repeated[msg]
	if !ok {
		return false
	}
	line := msg
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == about {
			line = fmt.Sprint(msg, args[i+1])
		}
	}
	if before, ok := s.logged.Load(line); ok && time.Since(before.(time.Time)) < repeatInterval {
		return true
	}
	s.logged.Store(line, time.Now())
	return false
}
