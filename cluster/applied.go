package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
)

// appliedFile, in the data folder, has the last entry that the node has applied. After a
// restart the state machine begins at the last snapshot, and cannot tell. Without the
// file, or with a damaged one, nothing is known.
const appliedFile = "applied.json"

// appliedInterval is how often the file is written while the node applies entries.
const appliedInterval = time.Second

// applied is the last entry that a node has applied, and where its state stood then.
type applied struct {
	// InstanceID is the data folder's. A released program leaves the file in a folder that
	// `recover` gave to another instance.
	InstanceID string `json:"instance_id"`
	Index      uint64 `json:"index"`
	Term       uint64 `json:"term"`
	Revision   uint64 `json:"revision"`
	// Word is the word of the latest takeover in the state, see fsm.History. It is 0 in
	// format 1.
	Word    uint64 `json:"word"`
	ClockMs uint64 `json:"clock_ms"`
}

// readApplied returns the content of the file, or nothing if the log does not have that
// entry: an older version may have run since, which does not write the file.
func readApplied(dir, instanceID string, log raft.LogStore) applied {
	var a applied
	var entry raft.Log
	text, err := os.ReadFile(filepath.Join(dir, appliedFile))
	if err != nil || json.Unmarshal(text, &a) != nil || a.InstanceID != instanceID || log.GetLog(a.Index, &entry) != nil || entry.Term != a.Term {
		return applied{}
	}
	return a
}

// writeApplied writes the file without a sync, which would slow down writes to the log.
// After a loss of power the last second may be missing.
func writeApplied(dir string, a applied) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, appliedFile)
	if err := os.WriteFile(path+".tmp", text, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}

// applied is the last entry that this node has ever applied, also before this start.
func (n *Node) applied() applied {
	var p fsm.Position
	n.replica.machine.Read(func(v fsm.View) { p = v.Position() })
	if p.Index <= n.appliedBefore.Index {
		return n.appliedBefore
	}
	_, _, instanceID := n.identity.Self()
	return applied{InstanceID: instanceID, Index: p.Index, Term: p.Term, Revision: p.Revision, Word: p.Word, ClockMs: p.ClockMs}
}

// noteApplied writes the file while the node runs. Close does it for the last time.
func (n *Node) noteApplied() {
	ticker := time.NewTicker(appliedInterval)
	defer ticker.Stop()
	written := n.appliedBefore
	for {
		select {
		case <-n.closing:
			return
		case <-ticker.C:
		}
		now := n.applied()
		if now == written {
			continue
		}
		if err := writeApplied(n.config.Storage.dir, now); err != nil {
			n.logger.Debug("the last applied entry was not noted", "error", err)
			continue
		}
		written = now
	}
}
