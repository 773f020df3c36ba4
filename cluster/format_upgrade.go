package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// raiseInterval is how often the leader polls the members' supported formats while the state's
// format is older than its own.
const raiseInterval = time.Second

// raiseFormat upgrades the state to the newest format that every member supports. It runs on the
// leader until there is nothing left to upgrade, and calls tried after each attempt.
func (n *Node) raiseFormat(ctx context.Context, tried func()) {
	defer tried()
	told := ""
	for n.replica.position().Format < n.config.ReadsFormat {
		readable, holders := n.readableFormat(ctx)
		if holders = "blocked by " + holders; holders != told && readable < n.config.ReadsFormat {
			n.logger.Info("storage format upgrade is waiting for members", "format", n.replica.position().Format, "newest", n.config.ReadsFormat, "because", holders)
			told = holders
		}
		if err := n.raiseFormatTo(ctx, readable); err != nil && ctx.Err() == nil {
			n.logger.Warn("failed to upgrade storage format", "format", readable, "error", err)
		}
		tried()
		select {
		case <-ctx.Done():
			return
		case <-time.After(raiseInterval):
		}
	}
}

// encode encodes a command. If the command needs a newer format, encode waits for this leader's
// first upgrade attempt; otherwise the first calls to a new cluster would fail as unsupported.
func (n *Node) encode(ctx context.Context, r *leadership, c fsm.Command) ([]byte, error) {
	data, err := n.replica.machine.Encode(c)
	if registry.CodeOf(err) != registry.CodeUnsupported {
		return data, err
	}
	select {
	case <-r.formatTried:
	case <-ctx.Done():
	}
	return n.replica.machine.Encode(c)
}

// raiseFormatTo upgrades the format. It checks the members again under the membership lock, because
// one that was added in the meantime may not support the format.
func (n *Node) raiseFormatTo(ctx context.Context, format uint32) error {
	if !n.changingMembers.TryLock() {
		return nil // retried in the next round
	}
	defer n.changingMembers.Unlock()
	if again, _ := n.readableFormat(ctx); again < format || format <= n.replica.position().Format {
		return nil
	}
	_, err := n.Propose(ctx, func(decide.Records) (fsm.Command, error) {
		return fsm.Command{Body: &fsm.RaiseFormat{Format: format, Version: n.config.Version}}, nil
	})
	if err == nil {
		n.logger.Info("upgraded storage format", "format", format)
		n.recordSoon()
	}
	return err
}

// readableFormat returns the newest format that every member supports, and the members that prevent
// a newer one. An unreachable member counts as supporting none.
func (n *Node) readableFormat(ctx context.Context) (format uint32, holders string) {
	status, err := n.ClusterStatus(ctx)
	if err != nil || len(status.Members) == 0 {
		return 0, "unknown membership"
	}
	var names []string
	format = n.config.ReadsFormat
	for _, m := range status.Members {
		if m.ReadsFormat < n.config.ReadsFormat {
			names = append(names, fmt.Sprintf("%s, which supports format %d", m.ID, m.ReadsFormat))
		}
		format = min(format, m.ReadsFormat)
	}
	return format, strings.Join(names, "; ")
}

// checkFormat rejects a joining node that does not support the cluster's format.
func (n *Node) checkFormat(id string, status registry.NodeStatus) error {
	if p := n.replica.position(); status.ReadsFormat < p.Format {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "id"},
			"%s runs version %s, which supports storage format %d, but the cluster uses format %d: nothing was changed; upgrade the node to version %s or later",
			id, status.Version, status.ReadsFormat, p.Format, p.FormatVersion)
	}
	return nil
}
