package nemesis

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// drawBlind keeps the leader from noticing that it was deposed: its Raft loop hangs in a log
// append, and it is partitioned from its peers. Only the read barrier prevents it from serving
// stale reads.
func drawBlind(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	others := slices.DeleteFunc(ids(w.Cluster.Nodes()), func(id string) bool { return id == leader.ID })
	links := apart([]string{leader.ID}, others)
	self := []*localcluster.Node{leader}
	return Fault{
		Detail: "blind " + nameOf(leader, leader),
		Hold:   between(random, 3*time.Second, 5*time.Second),
		Begin: func(ctx context.Context) error {
			if err := w.arm(self, "hang raft.append.before"); err != nil {
				return err
			}
			// The next write must reach the log before the leader steps down.
			pass(ctx, 100*time.Millisecond)
			for _, link := range links {
				if err := w.Network.Set(link, faultnet.Rule{Cut: true}); err != nil {
					return err
				}
			}
			return nil
		},
		End: func(context.Context) error { return w.disarm(self) },
	}
}

// drawDeaf makes a running leader step down with an entry that its followers have stored. It cannot
// know the outcome of those writes, so it must not report a definite error.
func drawDeaf(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	others := slices.DeleteFunc(ids(w.Cluster.Nodes()), func(id string) bool { return id == leader.ID })
	return Fault{
		Detail: nameOf(leader, leader) + " receives nothing from its peers",
		// A leader that hears nothing for half a second steps down.
		Hold: between(random, 700*time.Millisecond, 1200*time.Millisecond),
		Begin: func(ctx context.Context) error {
			// A leader has one entry in flight. Slow commits make that entry batch many clients'
			// writes.
			for _, rule := range []faultnet.Rule{{Delay: 100 * time.Millisecond}, {Cut: true}} {
				for _, link := range oneWay(others, []string{leader.ID}) {
					if err := w.Network.Set(link, rule); err != nil {
						return err
					}
				}
				pass(ctx, 300*time.Millisecond)
			}
			return nil
		},
	}
}

// drawEcho delays messages to the leader during a leadership transfer. Acknowledgments sent before
// the election keep arriving after it, so the old leader has no reason to doubt its leadership. A
// read that accepted one of them as confirmation would be stale.
func drawEcho(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	others := slices.DeleteFunc(ids(w.Cluster.Nodes()), func(id string) bool { return id == leader.ID })
	to := leader.ID
	if len(others) > 0 {
		to = others[random.IntN(len(others))]
	}
	// A leader that hears nothing for half a second steps down.
	rule := faultnet.Rule{Delay: between(random, 250*time.Millisecond, 350*time.Millisecond)}
	return Fault{
		Detail: nameOf(leader, leader) + " receives messages " + rule.Delay.String() + " late, and transfers leadership to " + to,
		Hold:   between(random, 300*time.Millisecond, time.Second),
		Begin: func(ctx context.Context) error {
			for _, link := range oneWay(others, []string{leader.ID}) {
				if err := w.Network.Set(link, rule); err != nil {
					return err
				}
			}
			// Every message in flight during the transfer must be a delayed one.
			pass(ctx, time.Second)
			return w.handOver(ctx, to, moveTimeout)
		},
	}
}

// Lead tries to transfer leadership to a node, if it is a member. It does not guarantee success.
func (w *World) Lead(ctx context.Context, id string) error {
	nodes := w.Cluster.Nodes()
	i := slices.Index(ids(nodes), id)
	if i < 0 {
		return nil
	}
	return w.leadAgain(ctx, nodes[i])
}

// handOver requests one leadership transfer to a node.
func (w *World) handOver(ctx context.Context, to string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := w.Admin.TransferLeadership(ctx, to)
	if registry.CodeOf(err) == registry.CodeInvalidArgument {
		return nil // already the leader
	}
	return mayFail(err)
}

// behind is the wall clock offset of the other nodes during the linger fault. If one of them
// becomes leader, it continues from the stalled leader's last timestamp, so that the stalled
// leader's clock stays ahead by the time without a leader.
const behind = -time.Hour

// The timeouts for a stalled leader to regain leadership, and for one transfer attempt.
const (
	leadAgainTimeout = 10 * time.Second
	handOverTry      = 300 * time.Millisecond
)

// drawLinger stalls the leader between deciding and proposing a write, and pauses its peers so that
// its term ends. The stall lasts until it is leader again. It then proposes an entry that was
// decided in the earlier term, with a timestamp that includes the time without a leader.
func drawLinger(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	others := slices.DeleteFunc(w.Cluster.Nodes(), func(n *localcluster.Node) bool { return n == leader })
	self := []*localcluster.Node{leader}
	return Fault{
		Detail: nameOf(leader, leader) + " stalls before proposing until its term is over; its peers are paused",
		Stops:  w.isMajority(others),
		Hold:   between(random, 2500*time.Millisecond, 4*time.Second),
		Begin: func(ctx context.Context) error {
			for _, n := range others {
				if err := os.WriteFile(ClockFile(w.Dir, n.ID), []byte(behind.String()), 0o600); err != nil {
					return err
				}
			}
			if err := w.arm(self, "hang propose.before"); err != nil {
				return err
			}
			// The next write must reach the proposer before the term ends.
			pass(ctx, 100*time.Millisecond)
			return each(ctx, others, 0, (*localcluster.Node).Pause)
		},
		End: func(ctx context.Context) error {
			err := each(ctx, others, 0, (*localcluster.Node).Resume)
			err = errors.Join(err, w.leadAgain(ctx, leader), w.disarm(self))
			for _, n := range others {
				err = errors.Join(err, forget(ClockFile(w.Dir, n.ID)))
			}
			return err
		},
	}
}

// leadAgain transfers leadership to a node until the node reports itself as leader. That means that
// it leads in Raft, but not necessarily that it serves.
func (w *World) leadAgain(ctx context.Context, n *localcluster.Node) error {
	return w.awaitStatus(ctx, n, leadAgainTimeout, func(s registry.ClusterStatus) bool { return s.Leader == n.ID },
		func(ctx context.Context) error { return w.handOver(ctx, n.ID, handOverTry) })
}

// awaitStatus polls a node's cluster status until wanted returns true, and calls between after each
// poll. It returns nil on timeout too.
func (w *World) awaitStatus(ctx context.Context, n *localcluster.Node, limit time.Duration, wanted func(registry.ClusterStatus) bool, between func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	admin, err := w.Dial(n.Bind)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, admin.Close()) }()
	for ctx.Err() == nil {
		if status, err := admin.ClusterStatus(ctx); err == nil && wanted(status) {
			return nil
		}
		if err := between(ctx); err != nil {
			return err
		}
	}
	return nil
}
