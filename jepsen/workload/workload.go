package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Workload is a mix of client operations.
type Workload struct {
	// Name identifies it on the command line, and Help describes it in one line.
	Name, Help string
	// turn is one iteration of an actor, which makes a few calls.
	turn func(*actor, context.Context)
	// LosesAnswers means that some responses are dropped along with their connection, and that
	// every client uses a session.
	LosesAnswers bool
	// prunesEarly limits pruning to the first third of a run, and to processes that finished some
	// time ago, because fewer checkers cover pruned processes.
	prunesEarly bool
	// Watchers is the number of stream clients per node that know only that node, and also the
	// number that know all nodes.
	Watchers int
	// Workers adds worker processes that run jobs through package work.
	Workers bool
	// SDKs replaces the clients with the Python and TypeScript programs of package sdkload.
	SDKs bool
	// Bank selects the programs of the bank among those.
	Bank bool
	// Conversations selects the Go workers and senders of that package instead.
	Conversations bool
	// Workflows selects its generated workflows.
	Workflows bool
	// Failures selects [Failures] instead of that package.
	Failures bool
	// Locks selects [Locks] instead of that package.
	Locks bool
	// Lanes is the number of concurrent calls per client session, if more than one.
	Lanes int
	// Flags are node flags. They override those of the nemeses.
	Flags []string
}

// All returns all workloads.
func All() []Workload {
	return []Workload{
		{Name: "register", Help: "duplicate and conflicting registrations, first starts and completions", turn: (*actor).registerTurn},
		{Name: "lease", Help: "claim, renew, release and abandon leases with short and long TTLs, and use them after expiry", turn: (*actor).leaseTurn},
		{Name: "log", Help: "append events under fences that may be stale, then complete the process once", turn: (*actor).logTurn},
		{Name: "once", Help: "exactly-once writes in client sessions while responses are dropped: unkeyed appends, handle transfers, claims", turn: (*actor).onceTurn, LosesAnswers: true},
		{Name: "queue", Help: "jobs that are enqueued, dispatched, completed, released, delayed or left to expire", turn: (*actor).queueTurn},
		{
			Name: "jobs", Help: "priorities, delays, attempt limits and suspension; worker processes with steps, trees of children, keys, limits on steps, budgets, schedules and bulk repair; lease handles with delayed responses; changing limits",
			turn: (*actor).jobTurn, Workers: true, Flags: []string{"--snapshot-entries", "256", "--snapshot-interval", "1s"},
		},
		{
			Name: "sdk", Help: "Python and TypeScript clients and workers on the job API, with streams, large values and an archive in PostgreSQL; these are killed, paused and partitioned too",
			SDKs: true, Flags: []string{"--snapshot-entries", "256", "--snapshot-interval", "1s"},
		},
		{
			Name: "bank", Help: "transfers through the outbox and SQL steps with every driver; the relays, the workers and PostgreSQL are killed and paused too",
			SDKs: true, Bank: true,
		},
		{
			Name: "conversations", Help: "retried and repeated signals to jobs that continue as new or have successors; the workers are killed and paused too",
			SDKs: true, Conversations: true, Flags: []string{"--snapshot-entries", "256", "--snapshot-interval", "1s"},
		},
		{
			Name: "workflows", Help: "generated Python, TypeScript and Go workflows that are signaled, canceled and continued; the workers are killed, paused and partitioned too",
			SDKs: true, Workflows: true, Flags: []string{"--snapshot-entries", "256", "--snapshot-interval", "1s"},
		},
		{
			Name: "failures", Help: "jobs with failure handlers that fail in every way, and are pruned, expired, continued and retried",
			SDKs: true, Failures: true, Flags: []string{"--snapshot-entries", "256", "--snapshot-interval", "1s"},
		},
		{
			Name: "locks", Help: "a counter under client.Lock, also with canceled waits and a client that polls; slots, temporary locks, and lease handles that share a lease, follow a failed release or expire; holders and waiters are killed and paused too",
			SDKs: true, Locks: true,
		},
		{Name: "grants", Help: "grant, revoke, transfer and list handles, one or two at a time, and delete session scopes", turn: (*actor).grantTurn},
		{Name: "waits", Help: "set and clear waits, and record first starts, external references and abandon requests, with and without a lease", turn: (*actor).waitTurn},
		{Name: "prune", Help: "prune and re-register processes while other clients lease them and append to them", turn: (*actor).lifeTurn},
		{Name: "batches", Help: "atomic batches: on shared logs, rejected midway, and from registration to completion", turn: (*actor).batchTurn},
		{Name: "watch", Help: "open, drop and resume event and change streams while processes are written, pruned and re-registered", turn: (*actor).streamTurn, Watchers: 2},
		{Name: "mixed", Help: "all of the above except jobs, sdk, bank, conversations, workflows, failures and locks, plus the remaining calls and a few streams", turn: (*actor).mixedTurn, prunesEarly: true, Watchers: 1},
		{
			Name: "heavy", Help: "24 MiB of large events that fill log segments, a snapshot every second or two, and concurrent writes per client",
			turn: (*actor).heavyTurn, Lanes: 4, Flags: []string{"--snapshot-entries", "64", "--snapshot-interval", "1s"},
		},
	}
}

// ByName returns a workload.
func ByName(name string) (Workload, error) {
	var names []string
	for _, w := range All() {
		if w.Name == name {
			return w, nil
		}
		names = append(names, w.Name)
	}
	return Workload{}, fmt.Errorf("unknown workload %q: choose one of %s", name, strings.Join(names, ", "))
}

// Run runs the clients until ctx is canceled, which is expected after length.
func (w Workload) Run(ctx context.Context, clients []*Client, seed uint64, length time.Duration) {
	shared := &places{count: max(2, (len(clients)+1)/2)}
	if w.prunesEarly {
		shared.prunesUntil = time.Now().Add(length / 3)
	}
	var all sync.WaitGroup
	for i, c := range clients {
		a := &actor{client: c, places: shared, random: rand.New(rand.NewPCG(seed, uint64(i+1))), registered: make(map[string]bool)}
		all.Go(func() {
			for ctx.Err() == nil {
				w.turn(a, ctx)
				a.rest(ctx, 5*time.Millisecond, 40*time.Millisecond)
			}
		})
	}
	all.Wait()
}

// mixedTurn runs one iteration of a random workload.
func (a *actor) mixedTurn(ctx context.Context) {
	turns := []func(context.Context){
		a.registerTurn, a.registerTurn, a.registerTurn, a.leaseTurn, a.logTurn, a.onceTurn, a.grantTurn, a.waitTurn, a.lifeTurn,
		a.queueTurn, a.queueTurn, a.batchTurn, a.otherTurn,
	}
	turns[a.random.IntN(len(turns))](ctx)
}

// places are the slots on which actors contend. Each holds one process after another, so that no
// process grows without bound.
type places struct {
	count int
	// prunesUntil is when pruning stops, or zero for never.
	prunesUntil time.Time
	// padded counts the acknowledged large events.
	padded atomic.Int64

	mu   sync.Mutex
	used map[place]*usage
}

type place struct {
	kind   string
	number int
}

// usage identifies a place's current process, and counts its uses.
type usage struct{ generation, uses int }

// process returns the ID of a place's process.
func (p place) process(generation int) string {
	return fmt.Sprintf("%s-%d-%d", p.kind, p.number, generation)
}

// use returns a place's current process, which is replaced after limit uses.
func (p *places) use(at place, limit int) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.at(at)
	if u.uses >= limit {
		u.generation, u.uses = u.generation+1, 0
	}
	u.uses++
	return at.process(u.generation)
}

// leave replaces a place's process, unless another actor already has.
func (p *places) leave(at place, process string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if u := p.at(at); at.process(u.generation) == process {
		u.generation, u.uses = u.generation+1, 0
	}
}

func (p *places) at(at place) *usage {
	if p.used == nil {
		p.used = make(map[place]*usage)
	}
	u := p.used[at]
	if u == nil {
		u = new(usage)
		p.used[at] = u
	}
	return u
}

// weighted returns a random index, with probabilities proportional to weights.
func weighted(random *rand.Rand, weights ...int) int {
	total := 0
	for _, w := range weights {
		total += w
	}
	drawn := random.IntN(total)
	return slices.IndexFunc(weights, func(w int) bool {
		drawn -= w
		return drawn < 0
	})
}
