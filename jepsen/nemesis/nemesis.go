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
	"github.com/holdfast-registry/holdfast/jepsen/hosts"
	"github.com/holdfast-registry/holdfast/jepsen/powerloss"
	"github.com/holdfast-registry/holdfast/jepsen/vm"
	"github.com/holdfast-registry/holdfast/jepsen/volume"
	"github.com/holdfast-registry/holdfast/registry"
)

// World is the environment in which faults are injected.
type World struct {
	Cluster *localcluster.Cluster
	Network faultnet.Network
	// Machine is the virtual machine of node [GuestID], or nil.
	Machine *vm.Machine
	// Hosts has the nodes' names if a nemesis needs them. moves counts the moves so far.
	Hosts *hosts.Table
	moves int
	// Admin makes admin calls to the cluster.
	Admin interface {
		registry.Admin
		registry.Tokens
	}
	// Dial returns an Admin that is connected to one node.
	Dial func(addr string) (Admin, error)
	// Dir is the run's directory. See [ClockFile] and [FailpointFile].
	Dir string
	// Programs lists the versions to upgrade through, starting with the initial one. upgrades
	// counts the steps taken.
	Programs []Program
	upgrades int
	// Recorder records when a node runs a binary that is too old.
	Recorder *history.Recorder

	mu sync.Mutex
	// volumes has the dedicated file systems of nodes, by node ID.
	volumes map[string]fileSystem
	// findings are those that Findings has not returned yet.
	findings []Finding
	// mayEnd has the nodes that the current fault may cause to exit.
	mayEnd map[string]bool
}

// Failpoints is the build tag that enables failpoints and wall clock offsets in nodes.
const Failpoints = "failpoints"

// ClockFile returns the file that holds a node's wall clock offset. It requires [Failpoints].
func ClockFile(dir, id string) string { return filepath.Join(dir, id+".clock") }

// FailpointFile returns the file that arms a node's failpoints.
func FailpointFile(dir, id string) string { return filepath.Join(dir, id+".failpoint") }

// Env returns the environment variables for a node built with [Failpoints].
func Env(dir, id string) []string {
	return []string{"HOLDFAST_TEST_WALL_OFFSET_FILE=" + ClockFile(dir, id), "HOLDFAST_FAILPOINT_FILE=" + FailpointFile(dir, id)}
}

// expectEnd allows a node to exit until the next recovery.
func (w *World) expectEnd(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mayEnd == nil {
		w.mayEnd = make(map[string]bool)
	}
	w.mayEnd[id] = true
}

// Recovered records that the cluster has recovered, after which no node may exit.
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

// Finding is misbehavior of Holdfast that the clients' history does not show.
type Finding struct {
	// Name is a fault name from package history, and Detail describes what happened.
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

// Admin is a [registry.Admin] that must be closed after use.
type Admin interface {
	registry.Admin
	Close() error
}

// Fault is one generated fault, ready to be injected.
type Fault struct {
	// Detail describes the fault and its targets.
	Detail string
	// Hold is how long the fault stays in place after Begin returns.
	Hold time.Duration
	// Stops means that no quorum can write while the fault is in place.
	Stops bool
	// Begin injects the fault. It may block for part of the fault's duration.
	Begin func(ctx context.Context) error
	// End undoes what [World.Heal] does not. It may be nil.
	End func(ctx context.Context) error
}

// Nemesis generates faults of one kind.
type Nemesis struct {
	// Name identifies it on the command line, and Help describes it in one line.
	Name, Help string
	// Flags are the node flags that it needs.
	Flags []string
	// Volume is the kind of dedicated file system that every node needs.
	Volume VolumeKind
	// Tags are the build tags that the nodes need.
	Tags []string
	// TLS says that it needs a cluster with certificates.
	TLS bool
	// Upgrades says that it needs World.Programs.
	Upgrades bool
	// Nodes is the minimum cluster size, if greater than one.
	Nodes int
	// OwnVersion means that it decodes node state, so no node may use a newer format.
	OwnVersion bool
	// Alone means that its faults wait for nodes, and cannot be combined with others.
	Alone bool
	// Fills means that it has no faults to draw. The workload fills the state instead, beside the
	// faults of the other nemeses.
	Fills bool
	// MovesClock means that the cluster's clock can jump ahead by more than a retention period.
	MovesClock bool
	// MovesNodes means that nodes change their IP addresses, and needs World.Hosts.
	MovesNodes bool
	// ReplacesNodes means that none of the initial nodes remains.
	ReplacesNodes bool
	// Machine means that it needs World.Machine, which no other nemesis supports.
	Machine bool
	// Cannot returns why it is unsupported on this machine and network, or "". It may be nil.
	Cannot func(faultnet.Network) string
	// Draw generates a fault, given the current leader.
	Draw func(w *World, random *rand.Rand, leader *localcluster.Node) Fault
}

// All returns all nemeses.
func All() []Nemesis {
	return []Nemesis{
		{Name: "kill", Help: "SIGKILL the leader, one node, a majority or all nodes, then restart them", Draw: drawKill},
		{Name: "pause", Help: "SIGSTOP the leader, one node, a majority or all nodes, for less or more than an election timeout", Draw: drawPause},
		{Name: "partition", Help: "partition the network: an isolated node or leader, halves, one-way, a ring, or link by link", Draw: drawPartition},
		{Name: "slow", Help: "add latency, jitter, packet loss and bandwidth limits to links", Draw: drawSlow, Cannot: needsDelays},
		{Name: "transfer", Help: "transfer leadership to another node", Draw: drawTransfer},
		{Name: "restart", Help: "restart all nodes gracefully, one at a time", Draw: drawRestart, Alone: true},
		{Name: "upgrade", Help: "rolling upgrade, downgrade and final upgrade: from the previous release to this version, then to a generated next one", Draw: drawUpgrade, Upgrades: true, Alone: true},
		{
			Name: "snapshot", Help: "take frequent snapshots and compact the log aggressively", Draw: drawSnapshots,
			Flags: []string{"--snapshot-entries", "64", "--snapshot-interval", "200ms", "--trailing-logs", "16"},
		},
		{Name: "clock", Help: "jump or strobe wall clocks by up to a day, while transferring leadership", Draw: drawClock, Tags: []string{Failpoints}, MovesClock: true},
		{Name: "stall", Help: "hang log appends on one node, a majority or all nodes", Draw: drawStall, Tags: []string{Failpoints}},
		{Name: "blind", Help: "hang the leader's disk and partition it from its peers, so that it cannot notice being deposed; clients still reach it", Draw: drawBlind, Tags: []string{Failpoints}},
		{Name: "deaf", Help: "one-way partition: the leader hears no follower, and steps down with writes that the next leader commits", Draw: drawDeaf, Nodes: 3, Cannot: needsDelays, Alone: true},
		{Name: "echo", Help: "delay messages to the leader during a leadership transfer, so that it receives stale acknowledgments", Draw: drawEcho, Cannot: needsDelays},
		{Name: "linger", Help: "stall the leader between deciding and proposing a write, until it has lost and regained leadership", Draw: drawLinger, Tags: []string{Failpoints}, Alone: true},
		{
			Name: "late", Help: "delay votes until after the next leader's heartbeats, or delay heartbeats, while transferring leadership",
			Draw: drawLate, Tags: []string{Failpoints}, Alone: true, Flags: []string{"--election-timeout", slowElection.String()},
		},
		{Name: "crash", Help: "crash nodes at a failpoint in a write, a snapshot or a vote, then restart them", Draw: drawCrash, Tags: []string{Failpoints}, Alone: true},
		{
			Name: "half-vote", Help: "crash a node halfway through persisting a vote; a lagging candidate then requests its vote in the same term",
			Draw: drawHalfVote, Tags: []string{Failpoints}, Alone: true, Flags: []string{"--election-timeout", slowElection.String()},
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
		{Name: "fill", Help: "fill the state to the end of the headroom above a small quota, then delete old jobs; needs --workload jobs or failures", Fills: true},
		{Name: "corrupt", Help: "flip bits in, or truncate, the log or a snapshot of one stopped node", Draw: drawCorrupt, Alone: true},
		{Name: "wipe", Help: "restart a majority with empty disks while the rest are down; they must wait, and then get their data back", Draw: drawWipe, Alone: true},
		{
			Name: "old-folder", Help: "start a node from a rolled-back data directory; it must exit, and is then replaced",
			Draw: drawRollback, Alone: true, Nodes: 3, OwnVersion: true,
		},
		{Name: "intruder", Help: "impersonate a node, and make calls that the credentials do not allow; all must be rejected", Draw: drawIntruder, TLS: true},
		{Name: "membership", Help: "remove a node permanently, and add a new one under a new ID", Draw: drawMembership, Alone: true, Nodes: 2},
		{
			Name: "move", Help: "restart one or all nodes under the same names at new IP addresses; running clients must follow",
			Draw: drawMove, Alone: true, MovesNodes: true, Cannot: cannotMove,
		},
		{
			Name: "replace", Help: "replace all nodes, one after another; running clients must follow, and keep their leases",
			Draw: drawReplace, Alone: true, ReplacesNodes: true,
		},
		{Name: "vm-pause", Help: "pause the leader's virtual machine, with its clocks; needs --vm", Draw: drawMachinePause, Machine: true, Alone: true, Nodes: 3},
		{Name: "vm-reset", Help: "reset the leader's virtual machine, which loses its unsynced data; needs --vm", Draw: drawMachineReset, Machine: true, Alone: true, Nodes: 3},
		{Name: "vm-clock", Help: "step the clock of the leader's virtual machine by up to a day; needs --vm", Draw: drawMachineClock, Machine: true, Alone: true, Nodes: 3, MovesClock: true},
	}
}

// Default lists the nemeses that a run uses by default.
const Default = "kill,pause,partition"

// ByNames returns the nemeses in a comma-separated list.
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

// Heal restores the network, resumes paused nodes and restarts stopped ones. It records a finding
// for each node that exited unexpectedly, and for each that rejected its data directory, which no
// fault healed here justifies.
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

// between returns a random duration.
func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(random.Int64N(int64(most-least)))).Truncate(time.Millisecond)
}

// pass sleeps for d, or until ctx is canceled. Such delays are part of a fault.
func pass(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// nameOf returns a node's ID, marked if it is the leader.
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

// isMajority reports whether the cluster has no quorum without these nodes.
func (w *World) isMajority(nodes []*localcluster.Node) bool {
	all := w.Cluster.Len()
	return all-len(nodes) <= all/2
}

// victims chooses a fault's targets: the leader, one node, a majority or all nodes.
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
