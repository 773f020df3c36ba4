package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/readindex"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// followLeadership starts and stops serving as Raft reports leadership changes. It must drain the
// channel promptly, because Raft blocks on it.
func (n *Node) followLeadership(changes <-chan bool) {
	defer n.background.Done()
	end := func() {}
	defer func() { end() }()
	for {
		select {
		case <-n.closing:
			return
		case leader := <-changes:
			end()
			end = func() {}
			if leader {
				ctx, cancel := context.WithCancel(context.Background())
				done := make(chan struct{})
				n.background.Add(1)
				begun := sync.OnceFunc(n.background.Done)
				go func() {
					defer close(done)
					defer begun()
					n.takeOver(ctx, begun)
				}()
				end = func() {
					cancel()
					n.endLeadership()
					select {
					case <-done:
					case <-n.raftEnded: // Raft never completes the futures of its last entries
					}
				}
			}
		}
	}
}

// endLeadership stops serving as leader. It is idempotent.
func (n *Node) endLeadership() {
	if r := n.leadership.Swap(nil); r != nil {
		r.end(n.notLeader)
		n.announceLeader()
	}
}

// takeOver commits the takeover entry of a new term, and then serves as leader. It calls begun once
// all the goroutines that [Node.Close] waits for have been started.
func (n *Node) takeOver(ctx context.Context, begun func()) {
	defer n.endLeadership()
	result, term, ok := n.proposeTakeover(ctx)
	if !ok {
		return
	}
	r := newLeadership(term, newLeaderClock(n.config.Clock, result.ClockMs), n.config.queue, n.metrics.overloaded)
	n.workers.reset(n.config.Clock.BootMs())
	r.confirms = readindex.New(readindex.Config{
		Self: raft.ServerID(n.config.ID), Term: term, Ended: r.ended, Servers: n.servers,
		CurrentTerm: n.config.Peers.CurrentTerm, NotLeader: func() error { return n.notLeader() },
	})
	r.formatTried = make(chan struct{})
	tried := sync.OnceFunc(func() { close(r.formatTried) })
	defer tried()
	n.leadership.Store(r)
	if ctx.Err() != nil {
		return
	}
	n.logger.Info("serving as leader", "term", term, "revision", result.Revision)
	n.metrics.takeovers.Inc()
	n.announceLeader()
	n.background.Go(func() { n.raiseFormat(ctx, tried) })
	n.background.Go(func() { n.recordAddresses(ctx) })
	n.background.Go(func() { n.recordLogs(ctx) })
	begun()
	newProposer(n, r).run()
}

// proposeTakeover retries the takeover until it is applied, leadership is lost, or there has been
// no progress for so long that Raft must be stuck.
func (n *Node) proposeTakeover(ctx context.Context) (*fsm.EntryResult, uint64, bool) {
	limit := maxFatalTerms * n.config.Timing.Election
	const looks = 10
	progress := newProgress(n, 2*limit/looks)
	for ctx.Err() == nil {
		term := n.raft.CurrentTerm()
		entry, err := fsm.EncodeEntry(fsm.Entry{Term: term, StampMs: n.takeoverStamp(ctx), Commands: []fsm.Command{{Body: n.takeover()}}})
		if err != nil {
			n.fatal(fmt.Errorf("encode a takeover: %w", err))
			return nil, 0, false
		}
		future := n.raft.Apply(entry, limit)
		applied := make(chan struct{})
		go func() {
			_ = future.Error()
			close(applied)
		}()
		for waiting := true; waiting; {
			select {
			case <-applied:
				waiting = false
			case <-ctx.Done():
				return nil, 0, false
			case <-time.After(limit / looks):
				if stuck := progress.stuckFor(); stuck > limit && n.raft.State() == raft.Leader {
					n.fatalAlarm(watchdogTakeover, fmt.Errorf("the takeover of term %d was not applied and raft made no progress for %v: restart this node", term, stuck.Round(time.Millisecond)))
					return nil, 0, false
				}
			}
		}
		result, refusal := n.entryResult(future)
		if refusal == nil {
			return result, term, true
		}
		n.logger.Warn("takeover entry was rejected", "term", term, "error", refusal)
		if stuck := progress.stuckFor(); stuck > limit && n.raft.State() == raft.Leader {
			n.fatalAlarm(watchdogTakeover, fmt.Errorf("raft has rejected the takeover entry for %v: restart this node", stuck.Round(time.Millisecond)))
			return nil, 0, false
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
		}
	}
	return nil, 0, false
}

// takeover returns the command with which this node starts its term. In a new cluster it also
// carries the bootstrap record, unless an earlier leader has committed that.
func (n *Node) takeover() *fsm.Takeover {
	clusterID, founding := n.identity.founding()
	t := &fsm.Takeover{Proposer: n.config.ID, ClusterID: clusterID, Floor: n.config.FencingFloor}
	at := n.replica.position()
	if at.Format >= 2 {
		t.Word = randomNumber()
	}
	if founding != nil && at.ClusterID == "" {
		t.Floor = founding.First
		for _, m := range founding.Members {
			if m.InstanceID != "" {
				t.Members = append(t.Members, fsm.Member{NodeID: m.ID, InstanceID: m.InstanceID})
			}
		}
	}
	return t
}

// progress measures how long both the commit index and the applied index have been stalled. A long
// replay after a restart counts as progress.
type progress struct {
	node            *Node
	commit, applied uint64
	standing        stopwatch
}

func newProgress(n *Node, step time.Duration) *progress {
	p := &progress{node: n, standing: stopwatch{step: step}}
	p.stuckFor()
	return p
}

func (p *progress) stuckFor() time.Duration {
	commit, applied := p.node.raft.CommitIndex(), p.node.replica.applied.Load()
	if commit != p.commit || applied != p.applied {
		p.commit, p.applied = commit, applied
		p.standing.reset()
	}
	return p.standing.look(time.Now())
}

// notLeader returns the error for a call that requires a serving leader.
func (n *Node) notLeader() *registry.Error {
	id, addr, _ := n.Leader()
	fields := registry.Fields{LeaderID: id, LeaderAddr: addr}
	switch {
	case id == "":
		return registry.Errorf(registry.CodeNoLeader, fields, "nothing was changed: %s", n.Standstill())
	case id == n.config.ID:
		return registry.Errorf(registry.CodeNotLeader, registry.Fields{}, "node %s is the leader but is not serving yet: nothing was changed, try again", n.config.ID)
	default:
		return registry.Errorf(registry.CodeNotLeader, fields, "node %s is not the leader (the leader is %s at %s): nothing was changed", n.config.ID, id, addr)
	}
}
