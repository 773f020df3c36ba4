package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/powerloss"
	"github.com/holdfast-registry/holdfast/jepsen/volume"
	"github.com/holdfast-registry/holdfast/registry"
)

// World is what harm can be done to.
type World struct {
	Cluster *localcluster.Cluster
	Network faultnet.Network
	// Admin asks the cluster for what operators ask.
	Admin interface {
		registry.Admin
		registry.Tokens
	}
	// Dial returns an Admin that asks one node.
	Dial func(addr string) (Admin, error)
	// Dir is the folder of the run: see ClockFile and FailpointFile.
	Dir string
	// Programs are the versions that the nodes are upgraded through, the one that they
	// begin with first. upgrades counts the steps.
	Programs []Program
	upgrades int
	// Recorder is told when a node runs a binary that is too old.
	Recorder *history.Recorder

	mu sync.Mutex
	// volumes are the file systems of nodes that have their own, by id.
	volumes map[string]fileSystem
	// findings are those that Findings has not returned yet.
	findings []Finding
	// mayEnd are the nodes that a fault may make end by itself.
	mayEnd map[string]bool
}

// Failpoints is the build tag of nodes whose clock and disk can be tampered
// with.
const Failpoints = "failpoints"

// ClockFile is the file that holds how wrong the wall clock of a node is, in
// nodes that were built with Failpoints.
func ClockFile(dir, id string) string { return filepath.Join(dir, id+".clock") }

// FailpointFile is the file that arms failpoints of a node.
func FailpointFile(dir, id string) string { return filepath.Join(dir, id+".failpoint") }

// Env is what nodes that were built with Failpoints find in their environment.
func Env(dir, id string) []string {
	return []string{"HOLDFAST_TEST_WALL_OFFSET_FILE=" + ClockFile(dir, id), "HOLDFAST_FAILPOINT_FILE=" + FailpointFile(dir, id)}
}

// expectEnd says that a node may end by itself until the next recovery.
func (w *World) expectEnd(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mayEnd == nil {
		w.mayEnd = make(map[string]bool)
	}
	w.mayEnd[id] = true
}

// Recovered says that the cluster serves again: no node may end from now on.
func (w *World) Recovered() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mayEnd = nil
}

func (w *World) endWasExpected(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mayEnd[id]
}

// Finding is a fault of the product that no client sees.
type Finding struct {
	// Name is one of those in package history, Detail what happened.
	Name, Detail string
}

func (w *World) found(name, detail string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.findings = append(w.findings, Finding{name, fmt.Sprintf(detail, args...)})
}

// Findings returns what was found since the last call.
func (w *World) Findings() []Finding {
	w.mu.Lock()
	defer w.mu.Unlock()
	found := w.findings
	w.findings = nil
	return found
}

// Admin is an Admin that is closed after use.
type Admin interface {
	registry.Admin
	Close() error
}

// Fault is one harm, as it was drawn.
type Fault struct {
	// Detail says what is done, and to whom.
	Detail string
	// Hold is for how long it lasts.
	Hold time.Duration
	// Stops says that no majority can write while it lasts.
	Stops bool
	// Begin does it. It may take as long as the fault is worth.
	Begin func(ctx context.Context) error
	// End takes back what World.Heal does not; it may be nil.
	End func(ctx context.Context) error
}

// Nemesis draws faults of one kind.
type Nemesis struct {
	// Name is how the command line calls it; Help is one line about it.
	Name, Help string
	// Flags are flags of the nodes that it needs.
	Flags []string
	// Volume says which file system of its own every node needs.
	Volume VolumeKind
	// Tags are build tags of the nodes that it needs.
	Tags []string
	// TLS says that it needs a cluster with certificates.
	TLS bool
	// Upgrades says that it needs World.Programs.
	Upgrades bool
	// FromOldest says that the upgrades begin with the oldest release instead of the newest.
	FromOldest bool
	// Mended says that release 0.1.0 fails under it, so no node of that release takes part.
	Mended bool
	// Nodes is how many nodes it needs, if not one.
	Nodes int
	// OwnVersion says that it reads the state of nodes: none may have a newer format.
	OwnVersion bool
	// Alone says that its faults wait for nodes, and do not go with others.
	Alone bool
	// Cannot says why it cannot be used here, on a network; it may be nil.
	Cannot func(faultnet.Network) string
	// Draw draws a fault. leader is the node that leads.
	Draw func(w *World, random *rand.Rand, leader *localcluster.Node) Fault
}

// All are the nemeses.
func All() []Nemesis {
	return []Nemesis{
		{Name: "kill", Help: "SIGKILL the leader, one node, a majority or all nodes, then restart them", Draw: drawKill},
		{Name: "pause", Help: "SIGSTOP the leader, one node, a majority or all nodes, for less or more than an election timeout", Draw: drawPause},
		{Name: "partition", Help: "partition the network: an isolated node or leader, halves, one-way, a ring, or link by link", Draw: drawPartition},
		{Name: "slow", Help: "add latency, jitter, packet loss and bandwidth limits to links", Draw: drawSlow, Cannot: needsDelays},
		{Name: "transfer", Help: "transfer leadership to another node", Draw: drawTransfer},
		{Name: "restart", Help: "restart all nodes gracefully, one at a time", Draw: drawRestart, Alone: true},
		{Name: "upgrade", Help: "rolling upgrade, downgrade and final upgrade: from the newest release to this version, then to a generated next one", Draw: drawUpgrade, Upgrades: true, Alone: true},
		{Name: "upgrade-oldest", Help: "like upgrade, but starting from the oldest release", Draw: drawUpgrade, Upgrades: true, FromOldest: true, Alone: true},
		{
			Name: "snapshot", Help: "take frequent snapshots and compact the log aggressively", Draw: drawSnapshots,
			Flags: []string{"--snapshot-entries", "64", "--snapshot-interval", "200ms", "--trailing-logs", "16"},
		},
		{Name: "clock", Help: "jump or strobe wall clocks by up to a day, while transferring leadership", Draw: drawClock, Tags: []string{Failpoints}},
		{Name: "stall", Help: "hang log appends on one node, a majority or all nodes", Draw: drawStall, Tags: []string{Failpoints}},
		{Name: "blind", Help: "hang the leader's disk and partition it from its peers, so that it cannot notice being deposed; clients still reach it", Draw: drawBlind, Tags: []string{Failpoints}},
		{Name: "deaf", Help: "one-way partition: the leader hears no follower, and steps down with writes that the next leader commits", Draw: drawDeaf, Nodes: 3, Cannot: needsDelays, Alone: true},
		{Name: "echo", Help: "delay messages to the leader during a leadership transfer, so that it receives stale acknowledgments", Draw: drawEcho, Cannot: needsDelays},
		{Name: "linger", Help: "stall the leader between deciding and proposing a write, until it has lost and regained leadership", Draw: drawLinger, Tags: []string{Failpoints}, Alone: true},
		{
			Name: "late", Help: "delay votes until after the next leader's heartbeats, or delay heartbeats, while transferring leadership",
			Draw: drawLate, Tags: []string{Failpoints}, Alone: true, Mended: true, Flags: []string{"--election-timeout", slowElection.String()},
		},
		{Name: "crash", Help: "crash nodes at a failpoint in a write, a snapshot or a vote, then restart them", Draw: drawCrash, Tags: []string{Failpoints}, Alone: true},
		{
			Name: "half-vote", Help: "crash a node halfway through persisting a vote; a lagging candidate then requests its vote in the same term",
			Draw: drawHalfVote, Tags: []string{Failpoints}, Alone: true, Mended: true, Flags: []string{"--election-timeout", slowElection.String()},
		},
		{Name: "detour", Help: "force clients through followers, and repeatedly reset the followers' connections to the leader", Draw: drawDetour, Cannot: needsDelays},
		{Name: "disk", Help: "fill the disk of one node, a majority or all nodes, then free it and restart them", Draw: drawDisk, Volume: SmallVolume, Cannot: func(faultnet.Network) string { return volume.Cannot() }},
		{
			Name: "fsync-fail", Help: "fail fsync, once or persistently, on one node, a majority or all nodes; restart them, even while it still fails",
			Draw: drawFsyncFail, Tags: []string{Failpoints}, Alone: true,
		},
		{
			Name: "fsync-hang", Help: "hang fsync for less or more than the " + appendLimit + " after which a node exits",
			Draw: drawFsyncHang, Tags: []string{Failpoints}, Alone: true, Flags: []string{"--append-limit", appendLimit},
		},
		{
			Name: "powerloss", Help: "cut power to one node, a majority or all nodes, discarding unsynced data, then restart them",
			Draw: drawPowerLoss, Volume: UnsyncedVolume, Cannot: func(faultnet.Network) string { return powerloss.Cannot() },
		},
		{Name: "corrupt", Help: "flip bits in, or truncate, the log or a snapshot of one stopped node", Draw: drawCorrupt, Alone: true},
		{Name: "wipe", Help: "restart a majority with empty disks while the rest are down; they must wait, and then get their data back", Draw: drawWipe, Alone: true},
		{
			Name: "old-folder", Help: "start a node from a rolled-back data directory; it must exit, and is then replaced",
			Draw: drawOldFolder, Alone: true, Nodes: 3, OwnVersion: true,
		},
		{Name: "intruder", Help: "impersonate a node, and make calls that the credentials do not allow; all must be rejected", Draw: drawIntruder, TLS: true},
		{Name: "membership", Help: "remove a node permanently, and add a new one under a new ID", Draw: drawMembership, Alone: true, Nodes: 2},
	}
}

// Default are the nemeses that a run has unless it is told otherwise.
const Default = "kill,pause,partition"

// ByNames returns the nemeses of a list with commas.
func ByNames(list string) (chosen []Nemesis, err error) {
	if list == "none" {
		return nil, nil
	}
	var names []string
	table := make(map[string]Nemesis)
	for _, n := range All() {
		names = append(names, n.Name)
		table[n.Name] = n
	}
	for _, name := range rules.Members(strings.Split(list, ",")) {
		n, ok := table[name]
		if !ok {
			return nil, fmt.Errorf("unknown nemesis %q: choose from %s, or none", name, strings.Join(names, ","))
		}
		chosen = append(chosen, n)
	}
	return chosen, nil
}

func needsDelays(n faultnet.Network) string {
	if n.CanDelay() {
		return ""
	}
	return fmt.Sprintf("it needs --net proxy, but the network is %s", n.Name())
}

// Heal makes the cluster well: links flow, paused nodes go on, dead ones run.
// Nodes that had ended without being told to are findings, and so is each that gave up
// its data folder: no fault that Heal ends is a reason for that.
func (w *World) Heal() error {
	if err := w.Network.Heal(); err != nil {
		return fmt.Errorf("heal the network: %w", err)
	}
	for _, n := range w.Cluster.Nodes() {
		if ended, how := n.Exited(); ended {
			code, err := n.AwaitExit(context.Background())
			if err != nil {
				return err
			}
			if !w.endWasExpected(n.ID) || code == exitGivenUp {
				w.found(history.NodeExit, "%s exited unexpectedly: %v; see %s", n.ID, how, n.LogPath())
			}
		}
		heal := n.Start
		if n.Running() {
			heal = n.Resume
		}
		if err := heal(); err != nil {
			return err
		}
	}
	return nil
}

// between draws a time.
func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(random.Int64N(int64(most-least)))).Truncate(time.Millisecond)
}

// pass lets time go by: how long something lasts is part of the fault.
func pass(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// nameOf is a node's id, and that it leads.
func nameOf(n, leader *localcluster.Node) string {
	if n == leader {
		return n.ID + " (leader)"
	}
	return n.ID
}

func namesOf(nodes []*localcluster.Node, leader *localcluster.Node) string {
	var names []string
	for _, n := range nodes {
		names = append(names, nameOf(n, leader))
	}
	return strings.Join(names, ", ")
}

// isMajority tells whether these nodes are so many that the others cannot go on.
func (w *World) isMajority(nodes []*localcluster.Node) bool {
	all := w.Cluster.Len()
	return all-len(nodes) <= all/2
}

// victims draws whom to strike: the leader, one node, a majority or all.
func victims(w *World, random *rand.Rand, leader *localcluster.Node) []*localcluster.Node {
	nodes := w.Cluster.Nodes()
	random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	switch random.IntN(8) {
	case 0, 1, 2:
		return []*localcluster.Node{leader}
	case 3, 4:
		return nodes[:1]
	case 5, 6:
		return nodes[:len(nodes)/2+1]
	default:
		return nodes
	}
}
