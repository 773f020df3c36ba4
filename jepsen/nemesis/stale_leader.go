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

// drawBlind keeps the leader from noticing that it was deposed: its raft hangs
// in the log, and no message of the others comes through. What keeps it from
// serving old state is the read barrier alone.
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
			// The next write has to come to the log before the leader steps down.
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

// drawDeaf has the leader step down while it lives, with an entry that the others have stored.
// It cannot know the outcome of these writes, and must not call them refused.
func drawDeaf(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	others := slices.DeleteFunc(ids(w.Cluster.Nodes()), func(id string) bool { return id == leader.ID })
	return Fault{
		Detail: nameOf(leader, leader) + " receives nothing from its peers",
		// A leader that hears nothing for half a second steps down.
		Hold: between(random, 700*time.Millisecond, 1200*time.Millisecond),
		Begin: func(ctx context.Context) error {
			// A leader has one entry in flight. While commits are slow, it has the writes of many clients.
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

// drawEcho has what others say reach the leader late, while it hands its
// leadership over: for as long, what they said before they chose another leader
// goes on coming in, and the old one has no reason to doubt that it leads. A
// read that took such an answer for one to itself would be served old state.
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
			// All that is under way when leadership moves is to be late.
			pass(ctx, time.Second)
			return w.handOver(ctx, to, moveTimeout)
		},
	}
}

// Lead has leadership handed to a node, if it is a member. That need not come about.
func (w *World) Lead(ctx context.Context, id string) error {
	nodes := w.Cluster.Nodes()
	i := slices.Index(ids(nodes), id)
	if i < 0 {
		return nil
	}
	return w.leadAgain(ctx, nodes[i])
}

// handOver asks once for leadership to be handed to a node.
func (w *World) handOver(ctx context.Context, to string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := w.Admin.TransferLeadership(ctx, to)
	if registry.CodeOf(err) == registry.CodeInvalidArgument {
		return nil // it leads already
	}
	return mayFail(err)
}

// behind is by how much the wall clocks of those are wrong who lead while a
// leader lingers. They then go on from the last stamp of its own, so that the
// time in which nobody led is still ahead of them by its clock.
const behind = -time.Hour

// The bounds of the wait for a leader that lingers to lead again, and of one try
// to hand leadership over that may come to nothing.
const (
	leadAgainTimeout = 10 * time.Second
	handOverTry      = 300 * time.Millisecond
)

// drawLinger has a leader stand still between deciding and proposing, while the
// others are paused, so that its term ends, until it leads again. What it then
// proposes was decided in its earlier term and is stamped by the clock of that
// one, which has counted the time in which nobody led.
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
			// The next write has to come to the proposer before the term ends.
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

// leadAgain waits until a node leads by its own account, which has its raft lead
// and may be all of it that does, and has leadership handed to it meanwhile.
func (w *World) leadAgain(ctx context.Context, n *localcluster.Node) error {
	return w.awaitStatus(ctx, n, leadAgainTimeout, func(s registry.ClusterStatus) bool { return s.Leader == n.ID },
		func(ctx context.Context) error { return w.handOver(ctx, n.ID, handOverTry) })
}

// awaitStatus asks a node for the status of the cluster until it is as wanted, and does
// something else in between. It gives up when that does not come about in time.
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
