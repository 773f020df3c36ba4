package fsm_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// jobStream is an endless supply of equal jobs.
type jobStream struct {
	kind string
	keys []string
	// A job runs for between a quarter of longestMs and all of it.
	longestMs uint64
	// backlog is how many of its jobs are kept waiting, and waiting how many are.
	backlog, waiting int
}

type runningJob struct {
	registry.ClaimedProcess
	endMs uint64
}

// simulation runs workers on a simulated clock. It checks what spec A31 is meant to achieve, and
// so does not use the model, which only repeats the rules.
type simulation struct {
	t        *rapid.T
	registry *memory.Registry
	nowMs    atomic.Uint64
	// random is seeded by rapid, which would be slow to draw and shrink thousands of durations.
	random  *rand.Rand
	streams []*jobStream
	// workers has the kinds of each worker. An earlier worker wins every race.
	workers  [][]string
	slots    map[string]uint64
	streamOf map[string]*jobStream
	running  []runningJob
	granted  func(registry.ProcessRecord)
}

func newSimulation(t *rapid.T) *simulation {
	s := &simulation{
		t: t, random: rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)), workers: [][]string{nil},
		slots: map[string]uint64{}, streamOf: map[string]*jobStream{}, granted: func(registry.ProcessRecord) {},
	}
	s.nowMs.Store(1_000_000)
	s.registry = memory.New(memory.WithClock(s.nowMs.Load))
	return s
}

func (s *simulation) must(err error) {
	if err != nil {
		s.t.Helper()
		s.t.Fatal(err)
	}
}

// limit sets a limit with a concurrency, which applies to the given keys.
func (s *simulation) limit(target registry.LimitTarget, limit registry.Limit, keys ...string) {
	s.must(s.registry.SetLimit(context.Background(), target, limit))
	for _, key := range keys {
		s.slots[key] = *limit.Running
	}
}

func (s *simulation) submit(stream *jobStream, priority uint8) registry.ProcessRecord {
	record, err := s.registry.RegisterProcess(context.Background(), registry.ProcessRegistration{
		ID: fmt.Sprint("job-", len(s.streamOf)), Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable,
		Identity: registry.ProcessIdentity{Kind: stream.kind}, LimitKeys: stream.keys, Policy: registry.ProcessPolicy{Priority: priority},
	})
	s.must(err)
	s.streamOf[record.ID] = stream
	stream.waiting++
	return record
}

// dispatch tops up the backlogs, and lets each worker claim all that it can.
func (s *simulation) dispatch() {
	for _, stream := range s.streams {
		for stream.waiting < stream.backlog {
			s.submit(stream, 0)
		}
	}
	for _, kinds := range s.workers {
		for s.claim(kinds) {
		}
	}
}

func (s *simulation) claim(kinds []string) bool {
	claims, err := s.registry.ClaimNext(context.Background(), registry.ClaimNextRequest{Owner: owners[0], TTLMs: 3_600_000, Limit: 1, Kinds: kinds})
	s.must(err)
	if len(claims) == 0 {
		return false
	}
	record := claims[0].Record
	stream := s.streamOf[record.ID]
	stream.waiting--
	s.running = append(s.running, runningJob{claims[0], s.nowMs.Load() + stream.longestMs - s.random.Uint64N(stream.longestMs*3/4)})
	for _, key := range record.LimitKeys {
		var leases uint64
		for _, job := range s.running {
			if slices.Contains(job.Record.LimitKeys, key) {
				leases++
			}
		}
		if leases > s.slots[key] {
			s.t.Fatalf("%d jobs are running under %s, whose limit is %d", leases, key, s.slots[key])
		}
	}
	s.granted(record)
	return true
}

// step finishes the next job, or lets a second pass if that comes first. The workers then claim at
// once, so two keys never become free together by chance.
func (s *simulation) step() {
	slices.SortStableFunc(s.running, func(a, b runningJob) int { return cmp.Compare(a.endMs, b.endMs) })
	if len(s.running) == 0 || s.running[0].endMs > s.nowMs.Load()+1000 {
		s.nowMs.Add(1000)
	} else {
		job := s.running[0]
		s.running = s.running[1:]
		s.nowMs.Store(job.endMs)
		_, err := s.registry.FinishProcesses(context.Background(), []registry.ProcessEnd{{ProcessID: job.Record.ID, Output: outputs[0], Fence: *job.Lease.Fence()}})
		s.must(err)
	}
	s.dispatch()
}

// TestOvertakingIsBounded submits a job that competes with an endless supply of later jobs on each
// of its keys. Without a reservation it would never start.
// Covers G17.
func TestOvertakingIsBounded(t *testing.T) {
	for _, c := range []struct {
		name             string
		race, roundRobin bool
	}{{name: "several keys"}, {name: "two kinds", race: true}, {name: "round-robin", roundRobin: true}} {
		t.Run(c.name, rapid.MakeCheck(func(t *rapid.T) {
			s, victim := newSimulation(t), &jobStream{kind: "mail", longestMs: 1000}
			fewest := 2
			if c.race {
				fewest, victim.kind, s.workers = 1, "report", [][]string{{"mail"}, {"report"}}
			}
			// The first key is the slowest. Its jobs can outlast the active phase of a reservation.
			longestMs := pick(t, []uint64{30_000, 2000, 12_000}, "longest job")
			keys := []string{"slow", "api", "db"}[:rapid.IntRange(fewest, 3).Draw(t, "keys")]
			for i, key := range keys {
				stream := &jobStream{kind: "mail", keys: []string{key}, longestMs: longestMs, backlog: 2}
				if i > 0 {
					stream.longestMs /= pick(t, []uint64{1, 4}, "speed")
				}
				s.limit(registry.LimitTarget{Key: key}, registry.Limit{Running: new(rapid.Uint64Range(1, 3).Draw(t, "slots"))}, key)
				s.streams = append(s.streams, stream)
			}
			victim.keys = rapid.Permutation(keys).Draw(t, "order of keys")
			if c.roundRobin {
				// The job's own tenant has no other jobs, or has the endless supply of one of the keys.
				tenants := []string{"t/0", "t/1", "t/2", "t/3"}
				s.limit(registry.LimitTarget{Key: "t/", Each: true}, registry.Limit{Running: new(rapid.Uint64Range(1, 4).Draw(t, "tenant slots"))}, tenants...)
				for i, stream := range s.streams {
					stream.keys = append(stream.keys, tenants[i])
				}
				victim.keys = append(victim.keys, pick(t, tenants, "tenant"))
			}
			s.dispatch()
			for range rapid.IntRange(0, 10).Draw(t, "steps before") {
				s.step()
			}

			job, started, overtaken := s.submit(victim, pick(t, []uint8{0, 9}, "priority")), false, uint64(0)
			s.granted = func(r registry.ProcessRecord) {
				if started = started || r.ID == job.ID; !started && r.Life > job.Life && slices.Contains(r.LimitKeys, "slow") {
					overtaken++
				}
			}
			// Faster keys are refilled more often while the job waits for the slowest, so the time
			// bounds their grants. Both bounds are three times the worst of 1,000 runs.
			most, deadlineMs := 15*s.slots["slow"], s.nowMs.Load()+15*longestMs
			for !started {
				s.step()
				if overtaken > most || s.nowMs.Load() > deadlineMs {
					t.Fatalf("the job has not started after %d ms, and %d later jobs have under its slowest key", s.nowMs.Load()-job.CreatedAtMs, overtaken)
				}
			}
		}))
	}
}

// TestThrottledTenantsGetNoReservation guards the other side: a tenant that waits for its own limit
// is overtaken all the time, but a reservation for it would only leave the shared provider idle.
func TestThrottledTenantsGetNoReservation(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSimulation(t)
		drawLimit := func(most uint64) registry.Limit {
			limit := registry.Limit{Running: new(rapid.Uint64Range(1, most).Draw(t, "slots"))}
			if sometimes(t, "a rate") {
				limit.Starts, limit.PerMs = *limit.Running, 2000
			}
			return limit
		}
		s.limit(registry.LimitTarget{Key: "api"}, drawLimit(5), "api")
		tenants := []string{"t/0", "t/1", "t/2", "t/3", "t/4"}[:rapid.IntRange(2, 5).Draw(t, "tenants")]
		roundRobin := rapid.Bool().Draw(t, "round-robin")
		if roundRobin {
			s.limit(registry.LimitTarget{Key: "t/", Each: true}, drawLimit(2), tenants...)
		}
		for _, tenant := range tenants {
			if !roundRobin {
				s.limit(registry.LimitTarget{Key: tenant}, drawLimit(2), tenant)
			}
			s.streams = append(s.streams, &jobStream{
				kind: "mail", keys: rapid.Permutation([]string{tenant, "api"}).Draw(t, "keys"),
				longestMs: pick(t, []uint64{1000, 200, 5000}, "longest job"), backlog: pick(t, []int{3, 1, 10}, "backlog"),
			})
		}
		s.granted = func(registry.ProcessRecord) {
			page, err := s.registry.ListLimitKeys(context.Background(), "", registry.PageRequest{})
			s.must(err)
			for _, key := range page.Items {
				if key.ReservedFor != "" {
					t.Fatalf("%s is reserved for %s", key.Key, key.ReservedFor)
				}
			}
		}
		for range 60 {
			s.step()
		}
	})
}
