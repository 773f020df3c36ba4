package cluster

import (
	"encoding/json"
	"fmt"

	"github.com/hashicorp/raft"
)

// A node that has set its log aside (see log_divergence.go) has lost entries that it acknowledged.
// With an empty log, Raft would vote for any candidate and could help elect a leader that lacks
// committed entries. Until the node has caught up, it therefore votes only for candidates whose log
// reaches a recorded entry, and does not campaign itself.

// keyCatchUp is the stable store key for the logEnd that the log must reach.
var keyCatchUp = []byte("holdfast/catch-up")

// readCatchUp returns the entry that the log must reach, or nil if the node is not catching up.
func readCatchUp(store raft.StableStore) (*logEnd, error) {
	text, err := store.Get(keyCatchUp)
	if err != nil || len(text) == 0 {
		return nil, err
	}
	var end logEnd
	if err := json.Unmarshal(text, &end); err != nil {
		return nil, fmt.Errorf("read catch-up target: %w", err)
	}
	return &end, nil
}

// pendingCatchUp is readCatchUp for use at startup. It clears the key if the log already reaches
// the entry, since the node may have exited before logReaches could do so.
func (s *Storage) pendingCatchUp() (*logEnd, error) {
	missing, err := readCatchUp(s.store)
	if err != nil || missing == nil {
		return nil, err
	}
	var end logEnd
	var last raft.Log
	if index, err := s.store.LastIndex(); err != nil {
		return nil, err
	} else if index > 0 {
		if err := s.store.GetLog(index, &last); err != nil {
			return nil, err
		}
		end = logEnd{last.Term, last.Index}
	}
	snapshots, err := s.snapshots.List()
	if err != nil {
		return nil, err
	}
	if len(snapshots) > 0 && !end.reaches(logEnd{snapshots[0].Term, snapshots[0].Index}) {
		end = logEnd{snapshots[0].Term, snapshots[0].Index}
	}
	if !end.reaches(*missing) {
		return missing, nil
	}
	return nil, s.store.Set(keyCatchUp, nil)
}

// rejectVote responds to the requests that Raft must not see while this node catches up. If refused
// is false, the request is passed to Raft.
func (e *elections) rejectVote(request any) (answer any, refused bool) {
	missing := e.catchUp.Load()
	if missing == nil {
		return nil, false
	}
	switch asked := request.(type) {
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{Term: e.raft.CurrentTerm()}, !logEnd{asked.LastLogTerm, asked.LastLogIndex}.reaches(*missing)
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{Term: e.raft.CurrentTerm()}, !logEnd{asked.LastLogTerm, asked.LastLogIndex}.reaches(*missing)
	case *raft.TimeoutNowRequest: // a leadership transfer to this node
		return &raft.TimeoutNowResponse{}, true
	}
	return nil, false
}

// logReaches is called with the new end of the log whenever the log grows. It lifts the voting
// restriction once the log has caught up.
func (e *elections) logReaches(end logEnd) {
	missing := e.catchUp.Load()
	if missing == nil || !end.reaches(*missing) || !e.raft.started.Load() {
		return
	}
	if err := e.config.Storage.store.Set(keyCatchUp, nil); err != nil {
		e.logger.Warn("failed to record that this node has caught up", "error", err)
		return
	}
	err := e.raft.reload(func(c *raft.ReloadableConfig) {
		c.HeartbeatTimeout, c.ElectionTimeout = e.config.Timing.Heartbeat, e.config.Timing.Election
	})
	if err != nil {
		e.logger.Error("failed to update raft election timeouts", "error", err)
	}
	e.catchUp.Store(nil)
	e.logger.Info("caught up with the cluster; voting restriction lifted", "index", end.Index, "term", end.Term)
}
