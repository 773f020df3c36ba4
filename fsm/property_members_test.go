package fsm_test

import (
	"slices"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
)

// Few nodes and instances, so that records meet. The instance "" is nobody.
var (
	nodeIDs   = []string{"n1", "n2", "n3"}
	instances = []string{"i1", "i2", "i1", ""}
)

// run commits an entry of the leader's own.
func (h *harness) run(t *rapid.T, body fsm.Body) {
	h.commit(t, h.term, h.term, fsm.Command{Body: body})
	h.model.Apply(model.Entry{Term: h.term, CommitTerm: h.term, StampMs: h.stamp})
}

func (h *harness) recordMember(t *rapid.T) {
	m := fsm.Member{NodeID: pick(t, nodeIDs, "node"), InstanceID: pick(t, instances, "instance")}
	h.run(t, &fsm.RecordMember{Member: m})
	if _, recorded := h.logs[m.NodeID]; !recorded || m.InstanceID == "" {
		h.logs[m.NodeID] = fsm.MemberLog{NodeID: m.NodeID, Instance: m.InstanceID}
	}
}

// withLogs adds to an entry of clients, at times, how far the members are.
func (h *harness) withLogs(t *rapid.T, commands []fsm.Command) []fsm.Command {
	if !sometimes(t, "with logs") {
		return commands
	}
	var logs []fsm.MemberLog
	for range rapid.IntRange(1, 3).Draw(t, "logs") {
		logs = append(logs, fsm.MemberLog{
			NodeID: pick(t, nodeIDs, "node"), Instance: pick(t, instances, "instance"), Index: rapid.Uint64Range(0, h.index).Draw(t, "index"),
			Start: fsm.Start(rapid.Uint64Range(0, 3).Draw(t, "start")<<20 | rapid.Uint64Range(0, 1).Draw(t, "random")),
		})
	}
	c := fsm.Command{Body: &fsm.RecordLogs{Logs: logs, Word: h.position().Word}}
	_, err := h.log.machine.Encode(c)
	if may := h.position().Format >= 2; may != (err == nil) {
		t.Fatalf("logs are recorded in format %d: %v", h.position().Format, err)
	}
	if err != nil {
		h.reach.seen("RecordLogs Unsupported")
		return commands
	}
	for _, log := range logs {
		known := h.logs[log.NodeID]
		later := log.Start == known.Start || log.Start>>20 > known.Start>>20
		if log.Instance == "" || log.Instance != known.Instance || !later || log.Start == known.Start && log.Index <= known.Index {
			h.reach.seen("RecordLogs unchanged")
			continue
		}
		h.reach.seen("RecordLogs changed")
		log.Index = max(log.Index, known.Index)
		h.logs[log.NodeID] = log
	}
	return append(slices.Clip(commands), c)
}

// checkMembers holds the members against what was recorded, and the rows against
// the format: an older program must be able to read them.
func (h *harness) checkMembers(t *rapid.T) {
	var logs []fsm.MemberLog
	h.log.machine.Read(func(v fsm.View) { logs = v.MemberLogs() })
	for _, log := range logs {
		if h.logs[log.NodeID] != log || len(logs) != len(h.logs) {
			t.Fatalf("the members are %+v, want %+v", logs, h.logs)
		}
	}
	if format, what := h.log.machine.Snapshot().Needs(); format > h.position().Format {
		t.Fatalf("in a state of format %d is %s, which needs format %d", h.position().Format, what, format)
	}
}
