//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

// run is the state that lasts from round to round.
type run struct {
	Options
	began  time.Time
	random *rand.Rand
	// baseline and plan are nil during the round without faults.
	baseline *history
	plan     *plan
	// until is when the last fault may begin.
	until time.Duration
	// watch is the least time for which a baseline without jobs is watched.
	watch time.Duration
	logs  map[string]*os.File
}

// Run makes a whole run, and writes its report. An error means that there is no verdict.
func Run(ctx context.Context, options Options) (verdict *Verdict, err error) {
	r := &run{Options: options, began: time.Now(), random: rand.New(rand.NewPCG(options.Seed, 0)), logs: make(map[string]*os.File)}
	defer func() {
		for _, log := range r.logs {
			err = errors.Join(err, log.Close())
		}
	}()
	if err := r.openLogs(); err != nil {
		return nil, err
	}
	baseline, err := r.playRound(ctx, 0)
	if err != nil {
		return nil, fmt.Errorf("baseline round: %w", err)
	}
	r.baseline, r.until = baseline, r.now()+r.Time
	if baseline.ttl > r.Time {
		r.say("the lease TTL is %s, so a round with a worker fault takes at least that long", seconds(baseline.ttl))
	}
	r.plan = newPlan(&r.Options, baseline, r.random)
	rounds := []*history{baseline}
	for len(rounds) == 1 || r.now() < r.until {
		round, err := r.playRound(ctx, len(rounds))
		if err != nil && len(rounds) > 1 && ctx.Err() != nil {
			r.say("interrupted: checking the completed rounds")
			break
		}
		if err != nil {
			return nil, fmt.Errorf("round %d: %w", len(rounds), err)
		}
		rounds = append(rounds, round)
	}
	if r.Locks {
		err := r.extendBaseline(ctx, rounds[1:])
		if err != nil && ctx.Err() == nil {
			return nil, fmt.Errorf("second baseline round: %w", err)
		}
	}
	verdict = checkRounds(&r.Options, rounds)
	verdict.Seconds, verdict.Stopped, verdict.Report = r.now().Seconds(), ctx.Err() != nil, r.reportPath()
	return verdict, writeReport(verdict, rounds)
}

func (r *run) reportPath() string { return filepath.Join(r.Dir, "report.html") }

// openLogs also removes the report of an earlier run, which would not fit the new logs.
func (r *run) openLogs() error {
	if err := os.MkdirAll(r.Dir, 0o750); err != nil {
		return err
	}
	if err := os.Remove(r.reportPath()); err != nil && !os.IsNotExist(err) {
		return err
	}
	names := []string{nodesLog, submitter}
	if r.Check != nil {
		names = append(names, checker)
	}
	for i := range r.Copies {
		names = append(names, workerName(i))
	}
	for _, name := range names {
		log, err := os.OpenFile(logPath(r.Dir, name), os.O_CREATE|os.O_TRUNC|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return err
		}
		r.logs[name] = log
	}
	return nil
}

func (r *run) now() time.Duration { return time.Since(r.began) }

func (r *run) say(format string, args ...any) { r.Progress(r.now(), fmt.Sprintf(format, args...)) }

// allowance is how long a round may stand still after its faults.
func (r *run) allowance() time.Duration {
	return r.baseline.ttl + r.baseline.to - r.baseline.from + r.Patience
}
