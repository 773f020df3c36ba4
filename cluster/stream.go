package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// DefaultStreamRetention is the default for [Config.StreamRetention].
const DefaultStreamRetention = time.Hour

const (
	// minStreamRetention lets readers reach the end of a stream even when memory is short.
	minStreamRetention = 10 * time.Second
	// maxStreamContactMs is how long a node serves streams without hearing from a leader.
	maxStreamContactMs = 5000
)

// ReadStream implements [registry.Streams] from the local state, on leader and followers alike.
func (n *Node) ReadStream(ctx context.Context, query registry.StreamQuery) (registry.StreamPage, error) {
	if err := rules.ValidateStreamQuery(query); err != nil {
		return registry.StreamPage{}, err
	}
	changed := make(chan struct{}, 1)
	defer n.FollowProcess(query.ProcessID, func() {
		wake(changed)
	})()
	page, err := n.readLocalStream(ctx, query)
	// A lagging node would report a gap or an error for a cursor that it has not reached, and would
	// start a new reader in an old generation.
	if err != nil || query.Cursor == "" || len(page.Chunks) > 0 && page.Chunks[0].Gap {
		if err := n.CatchUp(ctx); err != nil {
			return registry.StreamPage{}, err
		}
		page, err = n.readLocalStream(ctx, query)
	}
	if err := n.CheckToken(ctx); err != nil {
		return registry.StreamPage{}, err
	}
	deadline := time.Now().Add(time.Duration(query.WaitMs) * time.Millisecond)
	for err == nil && len(page.Chunks) == 0 && !page.State.Terminal() && time.Now().Before(deadline) {
		select {
		case <-changed:
		case <-time.After(min(time.Second, time.Until(deadline))): // to notice a lost leader or an expired token
		case <-ctx.Done():
			return page, nil
		}
		query.Cursor = page.Cursor
		empty := page
		page, err = n.readLocalStream(ctx, query)
		if n.CheckToken(ctx) != nil {
			return empty, nil
		}
	}
	return page, err
}

func (n *Node) readLocalStream(ctx context.Context, query registry.StreamQuery) (page registry.StreamPage, err error) {
	if ms := n.raft.lastContactMs(); ms > maxStreamContactMs {
		return page, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "node %s has no contact with a leader: resume from the last cursor on another node", n.config.ID)
	}
	var refusal error
	err = n.Read(registry.WithReadLevel(ctx, registry.Stale), func(v fsm.View) {
		page, refusal = v.ReadStream(registry.OptionsFrom(ctx).Caller, query, n.config.Clock.WallMs())
	})
	return page, cmp.Or(err, refusal)
}

// discardText turns a write into gaps if the state is nearly full, so that text never takes the memory
// that jobs need.
func (s *stateQuota) discardText(c *fsm.Command) {
	body, ok := c.Body.(*fsm.WriteStreams)
	if !ok || s.replica.stateBytes()+uint64(s.proposed.Load()) < health.Share(s.config.Limits.StateBytes, streamLevel) {
		return
	}
	gaps := &fsm.WriteStreams{Discard: true}
	for _, w := range body.Writes {
		texts := make([]registry.StreamText, len(w.Texts))
		for i := range texts {
			texts[i].Stream = w.Texts[i].Stream
		}
		w.Texts = texts
		gaps.Writes = append(gaps.Writes, w)
	}
	c.Body = gaps
}

// streamRetention returns how long the text of finished jobs stays, which is less if memory is short.
func (n *Node) streamRetention() time.Duration {
	level := uint64(finishedStreamLevel)
	n.replica.machine.Read(func(v fsm.View) {
		// Such a rule holds the state at the usual level, with old jobs that should go first.
		if slices.ContainsFunc(v.Retention(), deletesWhenFull) {
			level = health.QuotaAlarmPercent
		}
	})
	retention := cmp.Or(n.config.StreamRetention, DefaultStreamRetention)
	if n.replica.stateBytes() >= health.Share(n.config.Limits.StateBytes, level) {
		return min(retention, minStreamRetention)
	}
	return retention
}

// expireStreams drops the text of jobs that finished long enough ago.
func (n *Node) expireStreams(ctx context.Context) (next time.Duration, err error) {
	retention := n.streamRetention()
	nowMs, due := n.NowMs(), false
	beforeMs := nowMs - min(nowMs, uint64(retention.Milliseconds()))
	n.replica.machine.Read(func(v fsm.View) { due = v.HasExpiredStreams(beforeMs) })
	if !due {
		return time.Second, nil
	}
	_, err = n.Propose(ctx, always(&fsm.ExpireStreams{BeforeMs: beforeMs}))
	return 50 * time.Millisecond, err
}
