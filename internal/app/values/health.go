package values

import (
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// condition is what transfers, probes and the sweep have found out about the store.
type condition struct {
	registry.ValueStoreStatus
	// reported is false before the first probe, and while the node has no store and needs none.
	reported bool
	// unread is the value whose download has failed last, until a probe can open it.
	unread fsm.Value
	// failedProbes counts the consecutive probes that could read nothing at all.
	failedProbes int
	// unreadable means that no other member can read the store either. Only the leader finds that out.
	unreadable bool
	// onlyProbeWrote means that the last probe could write, and no upload has succeeded since.
	onlyProbeWrote bool
	// relapsed is when an upload last failed in that condition, as it does if the store is nearly full.
	relapsed time.Time
	// workingSince is the time of the last failed probe or relapse, or else when the node started.
	workingSince time.Time
}

func (c condition) transfersFail() bool { return c.ReadError != "" || c.WriteError != "" }

// health holds the store's condition, and passes its changes on to the node.
type health struct {
	node   *cluster.Node
	logger *slog.Logger

	mu      sync.Mutex
	current condition
}

func (h *health) get() condition {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.current
}

func (h *health) update(change func(*condition)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.current
	change(&h.current)
	after := h.current
	switch {
	case after.reported:
		h.node.SetValueStoreHealth(&after.ValueStoreStatus, after.unreadable)
	case before.reported:
		h.node.SetValueStoreHealth(nil, false)
	}
	switch {
	case after.transfersFail() && !before.transfersFail():
		h.logger.Warn("value store has started to fail", "read_error", after.ReadError, "write_error", after.WriteError)
	case before.transfersFail() && !after.transfersFail():
		h.logger.Info("value store has recovered")
	}
}

// recordRead records the outcome of reading a value.
func (h *health) recordRead(row fsm.Value, err error) {
	h.update(func(c *condition) {
		c.ReadError, c.unread = textOf(err), row
		if err == nil {
			c.unread = fsm.Value{}
		}
	})
}

// recordWrite records the outcome of an upload.
func (h *health) recordWrite(err error) {
	h.update(func(c *condition) {
		c.WriteError = textOf(err)
		switch {
		case err == nil:
			c.onlyProbeWrote, c.relapsed = false, time.Time{}
		case c.onlyProbeWrote:
			c.relapsed, c.workingSince = time.Now(), time.Now()
		}
	})
}

func (h *health) recordDelete(err error) {
	h.update(func(c *condition) { c.DeleteError = textOf(err) })
}

// maxErrorBytes keeps a server's error page out of the status.
const maxErrorBytes = 2000

// textOf returns valid UTF-8, without which the whole status could not be sent.
func textOf(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "?")
}
