package fsm_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// simulatedTickMs is how often a simulated worker acts.
const simulatedTickMs = 500

// stepPlan is a step that runs its inner steps concurrently, and then takes some ticks.
type stepPlan struct {
	keys   []string
	tokens uint64
	ticks  int
	inner  []stepPlan
}

// jobPlan is a job that runs its steps concurrently.
type jobPlan struct {
	keys  []string
	steps []stepPlan
	once  bool
}

var (
	api, db, tenant = []string{"api"}, []string{"db"}, []string{"t/1"}

	// crowdPlans keep the keys busy.
	crowdPlans = []jobPlan{
		{steps: []stepPlan{{keys: api, tokens: 1, ticks: 2}}},
		{steps: []stepPlan{{keys: db, tokens: 2, ticks: 3}}},
		{steps: []stepPlan{{keys: api, tokens: 2, ticks: 1}, {keys: db, tokens: 1, ticks: 1}, {keys: api, tokens: 1, ticks: 3}}},
		{steps: []stepPlan{{keys: []string{"t/2", "api"}, tokens: 1, ticks: 1}}},
		{keys: api, steps: []stepPlan{{ticks: 2}}},
		{keys: db, steps: []stepPlan{{keys: db, tokens: 1, ticks: 1}}},
		{steps: []stepPlan{{keys: db, tokens: 1, ticks: 2}}, once: true},
	}
	// demandingPlans are those that a crowd could starve, or that could deadlock with each other.
	demandingPlans = []jobPlan{
		{steps: []stepPlan{{keys: api, tokens: 10, ticks: 1}}},
		{steps: []stepPlan{{keys: []string{"api", "db"}, tokens: 3, ticks: 1}}},
		{steps: []stepPlan{{keys: []string{"t/1", "db", "api"}, tokens: 10, ticks: 1}}},
		{keys: api, steps: []stepPlan{{ticks: 1}}},
		{keys: []string{"api", "db"}, steps: []stepPlan{{ticks: 1}}},
		{keys: api, steps: []stepPlan{{keys: api, tokens: 10, ticks: 1}}},
		{keys: api, steps: []stepPlan{{keys: db, tokens: 1, ticks: 1}}},
		{keys: db, steps: []stepPlan{{keys: api, tokens: 1, ticks: 1}}},
		{keys: api, steps: slices.Repeat([]stepPlan{{keys: api, tokens: 2, ticks: 2}}, 3)},
		{keys: tenant, steps: []stepPlan{{keys: []string{"t/1", "api"}, tokens: 6, ticks: 1}}},
		{steps: []stepPlan{{keys: api, inner: []stepPlan{{keys: db, tokens: 4, ticks: 1}}}}},
		{steps: []stepPlan{{keys: db, inner: []stepPlan{{keys: api, tokens: 4, ticks: 1}}}}},
		{steps: []stepPlan{{keys: api, tokens: 3, inner: slices.Repeat([]stepPlan{{keys: api, tokens: 5, ticks: 1}}, 2)}}},
		{keys: api, steps: []stepPlan{{keys: api, tokens: 7, ticks: 1}}, once: true},
	}
	simulatedLimits = []registry.Limit{
		{Running: new(uint64(1))}, {Running: new(uint64(2))}, {UnitRates: tokenRate(10, 3000)}, {Starts: 2, PerMs: 2000},
		{Running: new(uint64(2)), Starts: 4, PerMs: 2000, UnitRates: tokenRate(12, 3000)},
	}
)

// simulatedStep is what a worker knows about a step. A suspension keeps only done.
type simulatedStep struct {
	done bool
	// request has the run 0 until the step has asked.
	request   registry.PermitRequest
	running   bool
	ticksLeft int
	// inPlaceUntilMs is 0 once the step lets its job be suspended.
	inPlaceUntilMs uint64
}

type simulatedJob struct {
	jobPlan
	progress map[string]*simulatedStep
}

// permitSimulation has workers that follow spec 13.6.
type permitSimulation struct {
	*permitWorld
	random    *rand.Rand
	plans     map[string]*simulatedJob
	submitted int
}

func (s *permitSimulation) submit(name string, plan jobPlan) string {
	s.submitted++
	r := jobOf(fmt.Sprint(name, "-", s.submitted))
	r.LimitKeys = plan.keys
	if plan.once {
		r.Disposition = registry.OwnerBound
	}
	s.Logf("%s is %+v", r.ID, plan)
	s.register(r)
	s.plans[r.ID] = &simulatedJob{plan, map[string]*simulatedStep{}}
	return r.ID
}

// advance lets steps proceed by one tick. busy means that one of them keeps the job from being suspended.
func (s *permitSimulation) advance(j *permitJob, scope string, plans []stepPlan) (done, busy bool) {
	done = true
	for i, plan := range plans {
		path, progress := fmt.Sprint(scope, "s", i), s.plans[j.ID].progress
		if progress[path] == nil {
			progress[path] = &simulatedStep{ticksLeft: plan.ticks}
		}
		step := progress[path]
		if !step.done {
			busy = s.advanceStep(j, path, plan, step) || busy
		}
		done = done && step.done
	}
	return done, busy
}

func (s *permitSimulation) advanceStep(j *permitJob, path string, plan stepPlan, step *simulatedStep) (busy bool) {
	if !step.running && !s.start(j, path, plan, step) {
		return step.inPlaceUntilMs > 0
	}
	if done, busy := s.advance(j, path+"/", plan.inner); !done {
		return busy
	}
	if step.ticksLeft > 0 {
		step.ticksLeft--
		return true
	}
	s.end(j, step, journal.KindResult)
	step.done = true
	return false
}

// start asks for a step's permit when a worker would, and reports whether the step may run.
func (s *permitSimulation) start(j *permitJob, path string, plan stepPlan, step *simulatedStep) bool {
	if len(plan.keys) == 0 {
		step.running, step.request.Path = true, path
		return true
	}
	nowMs := s.position().LeaseTimeMs
	waits := step.request.Run > 0 && (step.inPlaceUntilMs == 0 || step.inPlaceUntilMs > nowMs)
	if waits && !slices.Contains(s.awaitPermits(j), path) {
		return false
	}
	if step.request.Run == 0 {
		j.lastRun++
		step.request = registry.PermitRequest{Path: path, Run: j.lastRun, LimitKeys: plan.keys, Estimate: tokens(plan.tokens)}
	}
	status := s.acquire(j, step.request)[0]
	if status.Stale || status.Code != "" {
		s.Fatalf("step %s of %s has the status %+v", path, j.ID, status)
	}
	step.running, step.inPlaceUntilMs = status.Granted, 0
	if status.InPlaceMs > 0 {
		step.inPlaceUntilMs = nowMs + status.InPlaceMs
	}
	return step.running
}

func (s *permitSimulation) end(j *permitJob, step *simulatedStep, kind journal.Kind) {
	settlement := model.Settlement{Run: step.request.Run, Path: step.request.Path, Usage: step.request.Estimate}
	s.must(s.settle(j, s.entryFor(kind, settlement, false), settlement))
	step.running = false
}

// work lets a leased job proceed by one tick.
func (s *permitSimulation) work(j *permitJob) {
	job := s.plans[j.ID]
	done, busy := s.advance(j, "", job.steps)
	switch {
	case done:
		s.finish(j, succeeded)
		s.release(j)
		s.prune()
	case !busy && !job.once:
		for i := range job.steps { // only outer steps can be running
			if step := job.progress[fmt.Sprint("s", i)]; step.running {
				s.end(j, step, journal.KindReleased)
			}
		}
		s.suspend(j)
		for path, step := range job.progress {
			if !step.done {
				delete(job.progress, path)
			}
		}
	}
}

// tick claims all ready jobs, and lets the leased ones proceed in a random order.
func (s *permitSimulation) tick() {
	const hourMs = 60 * 60 * 1000
	jobs := s.sortedJobs()
	s.random.Shuffle(len(jobs), func(a, b int) { jobs[a], jobs[b] = jobs[b], jobs[a] })
	for _, j := range jobs {
		if j.live {
			s.work(j)
		}
	}
	for j := s.claimNext(hourMs); j != nil; j = s.claimNext(hourMs) {
		s.work(j)
	}
	s.pass(simulatedTickMs)
}

// TestPermits_EveryStepRuns submits demanding jobs while a crowd of others, which is refilled whenever
// one finishes, keeps the same keys full. All jobs that were there at that moment must finish.
func TestPermits_EveryStepRuns(t *testing.T) {
	// The crowd never ends, so a job that starves fails the test however long patienceMs is.
	const jobsPerPlan, patienceMs = 3, 200_000
	seen := newReach()
	rapid.Check(t, func(t *rapid.T) {
		s := &permitSimulation{permitWorld: newPermitWorld(t, seen), random: rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)), plans: map[string]*simulatedJob{}}
		for _, target := range []registry.LimitTarget{{Key: "api"}, {Key: "db"}, {Key: "t/", Each: true}} {
			s.setLimit(target, pick(t, simulatedLimits, "limit"))
		}
		crowd := rapid.SliceOfN(rapid.SampledFrom(crowdPlans), 2, 3).Draw(t, "crowd")
		demanding := rapid.SliceOfN(rapid.SampledFrom(demandingPlans), 1, 3).Draw(t, "demanding jobs")
		// Each member keeps its plan, or the whole crowd would gather at the slowest key.
		members := make([]string, jobsPerPlan*len(crowd))
		tick := func() {
			for i, id := range members {
				if s.jobs[id] == nil {
					members[i] = s.submit("crowd", crowd[i%len(crowd)])
				}
			}
			s.tick()
		}
		for range 3 {
			tick()
		}
		for _, plan := range demanding {
			s.submit("demanding", plan)
		}
		awaited := s.sortedJobs()
		for len(awaited) > 0 {
			if s.position().LeaseTimeMs > patienceMs {
				t.Fatalf("%s has not finished while %d jobs have: it is %+v, and the waiters are %v", awaited[0].ID, s.submitted-len(s.jobs), s.plans[awaited[0].ID].jobPlan, s.waiters)
			}
			tick()
			awaited = slices.DeleteFunc(awaited, func(j *permitJob) bool { return !j.unfinished() })
			if s.random.IntN(8) == 0 {
				s.restore(s.random.IntN(2))
				s.check()
			}
		}
		s.check()
	})
}
