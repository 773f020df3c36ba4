package simtest

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
)

// Settings configure the nodes, the workers and the faults of a run.
type Settings struct {
	Voters int
	// Standby adds a standby at the greatest distance from all other hosts.
	Standby bool
	// Distances has the added one-way latency between each two hosts of nodes. Clients are beside one of those.
	Distances [maxNodes][maxNodes]time.Duration

	// Commit is longer than Raft's default, whose idle messages would take most of the CPU time.
	Heartbeat, Commit time.Duration
	FastElections     bool
	SnapshotEntries   uint64
	SnapshotInterval  time.Duration
	TrailingLogs      int
	StateQuota        uint64
	// WhenFullAfter is the minimum age of the retention rule. Like LogMaxAge, it is off if 0.
	WhenFullAfter, LogMaxAge time.Duration

	LeaseTTL    time.Duration
	WorkerSlots int
	// StepSlots is the concurrency limit of the workflows' limited steps.
	StepSlots uint64
	Prefetch  bool

	// WriteInterval is the mean time between two writes of a consensus run, which has LockClients too.
	WriteInterval time.Duration
	LockClients   int

	// One in YieldOneIn operations on locks and channels lets other goroutines run first. 0 means none.
	YieldOneIn uint64
	// FaultInterval is the mean time from one fault to the next, unless the faults take longer.
	FaultInterval time.Duration
	Faults        []string
}

// Settings returns the settings of the run.
func (o Options) Settings() Settings {
	general, scripts := FaultNames()
	s := Settings{
		Voters: 3, Heartbeat: time.Second, Commit: time.Second, FastElections: true, SnapshotEntries: 512, SnapshotInterval: 5 * time.Second, TrailingLogs: 64, StateQuota: 1 << 30,
		WhenFullAfter: 2 * time.Minute, LogMaxAge: 10 * time.Minute,
		LeaseTTL: 10 * time.Second, WorkerSlots: 10, StepSlots: 3, Prefetch: true,
		YieldOneIn: 30, FaultInterval: 30 * time.Second, Faults: general,
	}
	if !o.NoScripts {
		s.Faults = slices.Concat(general, scripts)
	}
	switch random := rand.New(rand.NewPCG(o.Seed, 100)); {
	case o.Consensus:
		s.drawForConsensus(random)
	case o.DrawSettings:
		s.draw(random)
	}
	// A stream of its own leaves the runs of the other seeds as they were.
	s.Standby = (o.Consensus || o.DrawSettings) && rand.New(rand.NewPCG(o.Seed, 101)).IntN(3) == 0
	if len(o.Faults) > 0 {
		s.Faults, s.FaultInterval = o.Faults, 0
		// A script relies on the log and the snapshots that it has arranged.
		s.LogMaxAge = 0
	}
	return s
}

// draw prefers small limits, which a run reaches often. `holdfast serve` accepts all of them.
func (s *Settings) draw(random *rand.Rand) {
	s.Heartbeat = choose(random, 500*time.Millisecond, time.Second, time.Second, 2*time.Second)
	s.Commit = choose(random, 50*time.Millisecond, 250*time.Millisecond, time.Second)
	s.SnapshotEntries = choose[uint64](random, 128, 512, 4096)
	s.SnapshotInterval = choose(random, time.Second, 5*time.Second)
	s.TrailingLogs = choose(random, 64, 64, 200)
	s.WhenFullAfter = choose(random, 0, time.Minute, 5*time.Minute)
	s.LogMaxAge = choose(random, 0, 0, time.Minute, 10*time.Minute)
	s.LeaseTTL = choose(random, 3*time.Second, 10*time.Second, 30*time.Second)
	s.WorkerSlots = choose(random, 2, 4, 16)
	s.StepSlots = choose[uint64](random, 1, 3)
	s.Prefetch = choose(random, false, true)
	s.YieldOneIn = choose[uint64](random, 0, 5, 30, 200)
	s.FaultInterval = choose(random, 15*time.Second, 30*time.Second)
	s.FastElections = choose(random, false, true, true)

	// One fault can hide the effects of another: a crash, for example, frees a node that is stuck.
	random.Shuffle(len(s.Faults), func(i, j int) { s.Faults[i], s.Faults[j] = s.Faults[j], s.Faults[i] })
	s.Faults = s.Faults[:len(s.Faults)/choose(random, 1, 2, 2, 4)]
	// Storms differ from each other more than other faults do, so most runs have more of them.
	s.Faults = append(s.Faults, slices.Repeat([]string{"storm"}, len(s.Faults)*random.IntN(4)/4)...)
	slices.Sort(s.Faults)
}

// drawForConsensus also draws the size of the cluster and its distances.
func (s *Settings) drawForConsensus(random *rand.Rand) {
	s.Faults = ConsensusFaultNames()
	s.Voters = choose(random, 3, 5)
	s.drawDistances(random)
	s.Heartbeat = choose(random, 500*time.Millisecond, time.Second)
	s.Commit = choose(random, 50*time.Millisecond, 250*time.Millisecond, time.Second)
	if random.IntN(4) == 0 {
		defaults := cluster.Defaults().Timing
		s.Heartbeat, s.Commit = defaults.Heartbeat, defaults.Commit
	}
	s.SnapshotEntries = choose[uint64](random, 16, 128, 4096)
	s.SnapshotInterval = choose(random, time.Second, 5*time.Second)
	s.LogMaxAge = choose(random, 0, 0, 0, time.Minute)
	s.WriteInterval = choose(random, 50*time.Millisecond, 200*time.Millisecond, time.Second)
	s.LockClients = choose(random, 0, len(workerHosts))
	s.LeaseTTL = choose(random, 3*time.Second, 10*time.Second)
	s.YieldOneIn = choose[uint64](random, 0, 5, 30, 200)
	// A fast election has one candidate, and some bugs need two.
	s.FastElections = choose(random, false, true, true)
	// Four in five faults are swarms.
	s.Faults = append(s.Faults, slices.Repeat([]string{"swarm"}, 4*len(s.Faults))...)
}

// maxDistance is the one-way latency between continents.
const maxDistance = 80 * time.Millisecond

// drawDistances assigns the hosts to sites, and draws the latency between each two sites.
func (s *Settings) drawDistances(random *rand.Rand) {
	sites := choose(random, 1, 1, 2, 3, maxNodes)
	var latency [maxNodes][maxNodes]time.Duration
	var site [maxNodes]int
	for i := range maxNodes {
		site[i] = random.IntN(sites)
		for j := range i {
			latency[i][j] = between(random, 0, maxDistance).Round(time.Millisecond)
			latency[j][i] = latency[i][j]
		}
	}
	for i := range maxNodes {
		for j := range maxNodes {
			s.Distances[i][j] = latency[site[i]][site[j]]
		}
	}
}

// hasDistance reports whether any two nodes are at different sites.
func (s *Settings) hasDistance() bool {
	return s.Standby || s.Distances != [maxNodes][maxNodes]time.Duration{}
}

func (s *Settings) distance(link simnet.Link) time.Duration {
	if link.From == standbyHost || link.To == standbyHost {
		return maxDistance
	}
	return s.Distances[hostNumber(link.From)%maxNodes][hostNumber(link.To)%maxNodes]
}

func (s Settings) leaderLease() time.Duration { return s.Heartbeat / 2 }

func (s Settings) withDefaultCommit() Settings {
	s.Commit = 0
	return s
}
