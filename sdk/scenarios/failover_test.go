//go:build linux && slow

package scenarios

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// TestFailover puts the clients of all languages and commands under each fault at once. It is not
// parallel, because starting so many processes would starve the tests of short leases.
func TestFailover(t *testing.T) {
	switch {
	case measuring():
		measureStalls(t)
	case *idleWorkers > 0:
		measureIdleWorkers(t)
	default:
		checkFailover(t)
	}
}

func checkFailover(t *testing.T) {
	tests := make(map[string]func(*testing.T))
	for _, fault := range nodeFaults {
		tests[fault.name] = func(t *testing.T) {
			f := fault.prepare(t)
			stalls, election := f.run()
			for _, s := range stalls {
				if s.err != nil {
					t.Errorf("%s, %s: %v", s.client, s.name, s.err)
					continue
				}
				// After a slow election, a client reaches its timeout through no fault of its own.
				if f.kind != replacement && s.length >= s.timeout && election < s.timeout/2 {
					t.Errorf("%s, %s: the client waited for its timeout: it took %v, and the election %v", s.client, s.name, s.length, election)
				}
			}
		}
	}
	concurrently(t, 2, tests)
}

// stall is how long an activity was interrupted, unless it has failed.
type stall struct {
	activity
	length time.Duration
	err    error
}

var errStuck = errors.New("the client has not proceeded")

// run injects the fault under all activities. It also returns how long no leader served.
func (f nodeFault) run() (stalls []stall, election time.Duration) {
	activities := f.startActivities()
	f.awaitReady(activities)
	if measuring() {
		// Otherwise the fault would always hit polls and probes at the same point of their cycle.
		time.Sleep(time.Second + rand.N(3*time.Second))
	}
	if f.leader != nil {
		f.restoreLeader(f.leader)
	}

	began := time.Now()
	survivors := f.inject()
	injected := time.Now()
	for _, a := range activities {
		if a.atFault != nil {
			a.atFault()
		}
	}
	f.awaitLeader(survivors)
	election = time.Since(injected)
	for _, a := range activities {
		if a.atRecovery != nil {
			a.atRecovery()
		}
	}

	from := timeline{writes: began, others: injected}
	if f.kind == outage {
		from.writes = injected
	}
	stalls = f.awaitStalls(activities, from)
	for _, s := range stalls {
		if s.err == nil && s.verify != nil {
			s.verify()
		}
	}
	return stalls, election
}

func (d *deployment) awaitReady(activities []activity) {
	ctx, cancel := context.WithTimeoutCause(d.t.Context(), nodetest.Patience, errStuck)
	defer cancel()
	for _, a := range activities {
		if err := a.ready(ctx); err != nil {
			d.t.Fatalf("%s, %s, before the fault: %v", a.client, a.name, err)
		}
	}
}

func (d *deployment) awaitStalls(activities []activity, from timeline) []stall {
	patience := nodetest.Patience
	if measuring() {
		patience = longestStall
	}
	ctx, cancel := context.WithTimeoutCause(d.t.Context(), patience, errStuck)
	defer cancel()
	stalls := make([]stall, len(activities))
	var waiting sync.WaitGroup
	for i, a := range activities {
		waiting.Go(func() {
			length, err := a.stall(ctx, from)
			stalls[i] = stall{a, length, err}
		})
	}
	waiting.Wait()
	return stalls
}
