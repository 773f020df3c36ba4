package raftfix

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestLogger_DemotesRepeatedPeerErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines bytes.Buffer
		raft := NewLogger(slog.New(slog.NewTextHandler(&lines, nil)))
		down := func(peer string, times int) {
			t.Helper()
			lines.Reset()
			for range 3 {
				raft.Error("failed to heartbeat to", "peer", peer, "error", time.Now())
				time.Sleep(time.Second)
			}
			if got := strings.Count(lines.String(), peer); got != times {
				t.Errorf("%d lines about %s, want %d", got, peer, times)
			}
		}
		down("n2", 1)
		down("n3", 1)
		down("n2", 0)
		time.Sleep(repeatInterval)
		down("n2", 1)
	})
}

func TestLogger_FirstElectionIsNoWarning(t *testing.T) {
	var lines bytes.Buffer
	logger := NewLogger(slog.New(slog.NewTextHandler(&lines, nil)))
	for leader, level := range map[raft.ServerID]string{"": "INFO", "n1": "WARN"} {
		lines.Reset()
		logger.Warn(electionBegins, "last-leader-addr", raft.ServerAddress(""), "last-leader-id", leader)
		if !strings.Contains(lines.String(), "level="+level) {
			t.Errorf("after leader %q: %s", leader, lines.String())
		}
	}
}

// TestLogger_NoDuplicateKeys matters because Elasticsearch rejects a line with a duplicate key.
func TestLogger_NoDuplicateKeys(t *testing.T) {
	var lines bytes.Buffer
	logger := NewLogger(slog.New(slog.NewJSONHandler(&lines, nil)).With("node", "n1"))
	logger.Info("entering candidate state", "node", new(raft.Raft), "term", 3)
	if got := lines.String(); strings.Count(got, `"node"`) != 1 || !strings.Contains(got, `"node":"n1"`) || !strings.Contains(got, `"term":3`) {
		t.Error(got)
	}
}
