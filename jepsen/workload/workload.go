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

// Workload is a kind of work that a run can be made of.
type Workload struct {
	// Name is how the command line calls it; Help is one line about it.
	Name, Help string
	// turn is one piece of work of an actor, of a few calls.
	turn func(*actor, context.Context)
	// LosesAnswers says that every so many answers of nodes to clients are to be
	// lost with their connection, and that each client has a session.
	LosesAnswers bool
	// prunesEarly keeps prunes to the first third of a run, and to what ended some
	// time ago: what was pruned, fewer checkers judge.
	prunesEarly bool
	// Watchers is how many clients follow streams beside: so many that know one
	// node alone, for each node, and so many that know all.
	Watchers int
	// Workers says that workers of package work have jobs of their own beside.
	Workers bool
	// Lanes is how many calls each client with a session makes at once, if more than one.
	Lanes int
	// Flags are flags of the nodes. They win over the flags of nemeses.
	Flags []string
}

// All are the workloads.
func All() []Workload {
	return []Workload{
		{Name: "register", Help: "duplicate and conflicting registrations, first starts and completions", turn: (*actor).registerTurn},
		{Name: "lease", Help: "claim, renew, release and abandon leases with short and long TTLs, and use them after expiry", turn: (*actor).leaseTurn},
		{Name: "log", Help: "append events under fences that may be stale, then complete the process once", turn: (*actor).logTurn},
		{Name: "once", Help: "exactly-once writes in client sessions while responses are dropped: unkeyed appends, handle transfers, claims", turn: (*actor).onceTurn, LosesAnswers: true},
		{Name: "queue", Help: "jobs that are enqueued, dispatched, completed, released, delayed or left to expire", turn: (*actor).queueTurn},
		{Name: "jobs", Help: "priorities, delays, attempt limits and suspension; worker processes with steps, schedules and bulk repair; lease handles with delayed responses; changing limits", turn: (*actor).jobTurn, Workers: true},
		{Name: "grants", Help: "grant, revoke, transfer and list handles, one or two at a time, and delete session scopes", turn: (*actor).grantTurn},
		{Name: "waits", Help: "set and clear waits, and record first starts, external references and abandon requests, with and without a lease", turn: (*actor).waitTurn},
		{Name: "prune", Help: "prune and re-register processes while other clients lease them and append to them", turn: (*actor).lifeTurn},
		{Name: "batches", Help: "atomic batches: on shared logs, rejected midway, and from registration to completion", turn: (*actor).batchTurn},
		{Name: "watch", Help: "open, drop and resume event and change streams while processes are written, pruned and re-registered", turn: (*actor).streamTurn, Watchers: 2},
		{Name: "mixed", Help: "all of the above except jobs, plus the remaining calls and a few streams", turn: (*actor).mixedTurn, prunesEarly: true, Watchers: 1},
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

// Run lets the clients work until the context ends, which takes about length.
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

// mixedTurn takes a turn of any kind.
func (a *actor) mixedTurn(ctx context.Context) {
	turns := []func(context.Context){
		a.registerTurn, a.registerTurn, a.registerTurn, a.leaseTurn, a.logTurn, a.onceTurn, a.grantTurn, a.waitTurn, a.lifeTurn,
		a.queueTurn, a.queueTurn, a.batchTurn, a.otherTurn,
	}
	turns[a.random.IntN(len(turns))](ctx)
}

// places are where the actors of a run meet: each holds one process after
// another, so that no process grows without end.
type places struct {
	count int
	// prunesUntil is when prunes end, zero for never.
	prunesUntil time.Time
	// padded counts the large events that were acked.
	padded atomic.Int64

	mu   sync.Mutex
	used map[place]*usage
}

type place struct {
	kind   string
	number int
}

// usage is which process is at a place, and how often it was used.
type usage struct{ generation, uses int }

// process is the id of the process at a place.
func (p place) process(generation int) string {
	return fmt.Sprintf("%s-%d-%d", p.kind, p.number, generation)
}

// use returns the process that is at a place, which makes way for the next one
// after so many uses.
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

// leave makes way for the next process, unless that has happened already.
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

// weighted draws one of several choices; weights give how likely each is.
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
