package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/core/simhook"
)

// appliedFile records the last applied entry in the data directory. After a restart the state
// machine starts from the last snapshot and would not know it otherwise. A missing or corrupt file
// means that it is unknown.
const appliedFile = "applied.json"

// appliedInterval is how often the file is written while the node applies entries.
const appliedInterval = time.Second

// applied identifies the last entry that a node applied, and the position of its state afterwards.
type applied struct {
	// InstanceID identifies the data directory. An older release leaves this file in place when
	// `holdfast recover` gives the directory a new instance.
	InstanceID string `json:"instance_id"`
	Index      uint64 `json:"index"`
	Term       uint64 `json:"term"`
	Revision   uint64 `json:"revision"`
	// Word is the history ID of the state; see [fsm.History]. It is 0 in format 1.
	Word    uint64 `json:"word"`
	ClockMs uint64 `json:"clock_ms"`
}

// readApplied returns the file's content, or the zero value if the log does not contain that entry.
// An older version, which does not update the file, may have run in the meantime.
func readApplied(dir, instanceID string, log raft.LogStore) applied {
	var a applied
	var entry raft.Log
	text, err := os.ReadFile(filepath.Join(dir, appliedFile))
	if err != nil || json.Unmarshal(text, &a) != nil || a.InstanceID != instanceID || log.GetLog(a.Index, &entry) != nil || entry.Term != a.Term {
		return applied{}
	}
	return a
}

// writeApplied writes the file without syncing it, which would slow down log appends. A power loss
// may lose the last second.
func writeApplied(dir string, a applied) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, appliedFile)
	if err := os.WriteFile(path+".tmp", text, 0o600); err != nil {
		return err
	}
	return simhook.Write(path, appliedFile, func() error { return os.Rename(path+".tmp", path) })
}

// lastApplied returns the last entry that this node ever applied, including before a restart.
func (r *replica) lastApplied() applied {
	p := r.position()
	if p.Index <= r.appliedBefore.Index {
		return r.appliedBefore
	}
	_, _, instanceID := r.identity.Self()
	return applied{InstanceID: instanceID, Index: p.Index, Term: p.Term, Revision: p.Revision, Word: p.Word, ClockMs: p.ClockMs}
}

// persistApplied updates the file periodically. [Node.Close] writes it one last time.
func (r *replica) persistApplied() {
	written := r.appliedBefore
	for range ticks(r.living, appliedInterval) {
		now := r.lastApplied()
		if now == written {
			continue
		}
		if err := writeApplied(r.config.Storage.dir, now); err != nil {
			r.logger.Debug("failed to record last applied entry", "error", err)
			continue
		}
		written = now
	}
}
