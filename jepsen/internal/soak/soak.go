// Package soak keeps one cluster under light load and faults for hours, and fails on a violation or
// on growth. Unlike package run it records no history, so its own memory and files stay bounded. See
// docs/design/soak-test.md.
package soak

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// hangTimeout only detects a hang, so that a busy machine cannot fail a run.
	hangTimeout  = 10 * time.Minute
	pollInterval = 250 * time.Millisecond
)

// errViolation marks misbehavior of Holdfast. Any other error makes a run inconclusive.
var errViolation = errors.New("violation")

func violation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errViolation, fmt.Sprintf(format, args...))
}

// soak is a run in progress.
type soak struct {
	Options
	deployment
	result *Result
	random *rand.Rand
	began  time.Time
	// abort ends the run with an error, from any goroutine.
	abort context.CancelCauseFunc

	ledger *ledger
	// clients are the goroutines that submit and signal workflows, and submitted counts the workflows.
	clients   sync.WaitGroup
	submitted int
	// fence is that of the last lease that checkFencing has claimed.
	fence *registry.Fence
}

// Run performs a run, and writes its report. It returns an error only if it could not clean up or
// write the report: whatever ended the run early is in the result.
func Run(ctx context.Context, options Options) (*Result, error) {
	ctx, abort := context.WithCancelCause(ctx)
	s := &soak{
		Options: options, result: &Result{Options: options}, abort: abort,
		random: rand.New(rand.NewPCG(options.Seed, 0)), ledger: newLedger(),
	}
	err := s.run(ctx)
	if ctx.Err() != nil {
		err = context.Cause(ctx) // later errors are only its consequences
	}
	abort(nil)
	s.clients.Wait()
	s.result.conclude(err)
	return s.result, errors.Join(s.result.write(s.Dir), s.close())
}

func (s *soak) run(ctx context.Context) error {
	if least := max(s.WarmUp+minMeasuredTime, s.FaultEvery/2); s.Time < least {
		fmt.Fprintf(s.Progress, "this run can fail but is too short to pass: these settings need a --time above %v\n", least)
	}
	if err := s.deploy(ctx); err != nil {
		return err
	}
	s.began = time.Now()
	if err := s.checkFencing(ctx); err != nil {
		return err
	}
	for s.elapsed() < s.Time {
		if err := s.round(ctx); err != nil {
			return err
		}
		s.result.conclude(errors.New("the run has not finished"))
		if err := errors.Join(s.result.write(s.Dir), rotateLogs(s.Dir)); err != nil {
			return err
		}
	}
	if err := s.checkStoredState(ctx); err != nil {
		return err
	}
	return s.awaitIdle(ctx)
}

func (s *soak) round(ctx context.Context) error {
	if err := s.runLoad(ctx); err != nil {
		return err
	}
	if err := s.awaitJobs(ctx); err != nil {
		return err
	}
	if err := s.checkFencing(ctx); err != nil {
		return err
	}
	if err := s.checkExpiry(ctx); err != nil {
		return err
	}
	// A leader has more goroutines and connections, so all samples must find the node in one role.
	if err := s.makeLeader(ctx, measuredNode); err != nil {
		return err
	}
	return s.takeSample(ctx)
}

// runLoad submits the workflows of one round, and meanwhile injects a fault if one is due.
func (s *soak) runLoad(ctx context.Context) error {
	stop := s.startLoad(ctx)
	defer stop()
	half := min(s.Time/100, time.Minute) / 2
	retry.Sleep(ctx, half)
	due := s.FaultEvery/2 + time.Duration(len(s.result.Faults))*s.FaultEvery
	if s.elapsed() >= due && ctx.Err() == nil {
		if err := s.injectFault(ctx); err != nil {
			return err
		}
		if err := s.checkStoredState(ctx); err != nil {
			return err
		}
	}
	retry.Sleep(ctx, half)
	return ctx.Err()
}

// insist repeats an attempt until it succeeds or finds a violation. A hang is a violation too.
func (s *soak) insist(ctx context.Context, goal string, attempt func(context.Context) error) error {
	// An attempt counts for a minute at most, even if the whole machine was suspended during it.
	for waited := time.Duration(0); ; {
		if err := s.checkNodes(); err != nil {
			return err
		}
		began := time.Now()
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		err := attempt(limited)
		cancel()
		if err == nil || errors.Is(err, errViolation) || !retry.Sleep(ctx, pollInterval) {
			return err
		}
		before := waited
		waited += min(time.Since(began), time.Minute)
		if waited > hangTimeout {
			return violation("could not %s within %v: %v", goal, hangTimeout, err)
		}
		if waited/time.Minute > before/time.Minute {
			s.logf("still waiting to %s: %v", goal, err)
		}
	}
}

func (s *soak) elapsed() time.Duration { return time.Since(s.began) }

func (s *soak) logf(format string, args ...any) {
	fmt.Fprintf(s.Progress, "%9v  %s\n", s.elapsed().Round(time.Second), fmt.Sprintf(format, args...))
}
