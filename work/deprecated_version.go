package work

import (
	"context"
	"fmt"
	"math"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// Version lets a deploy change a handler while jobs are in flight. The first call records latest if
// the job has not been past this point before, and 0 if it has or may have been. Every replay gets
// the recorded number:
//
//	version, err := work.Version(ctx, run, "add reminder", 1)
//	if err != nil {
//		return err
//	}
//	if version >= 1 {
//		… // the new step
//	}
//
// The name is used once in its scope, like that of a step. A job that was retried or postponed before
// it reached the call gets 0, even if it never ran older code. If the recorded number is above latest, as after
// a rollback, the attempt fails with [FailureStepChanged] so that a newer worker can take the job.
// Other errors are as for [Do].
//
// Deprecated: Declare a [HandlerVersion], and branch on [Run.HandlerVersion]. Version cannot tell how
// far a job with concurrent steps has got, and then returns 0 even for a new job.
func Version(ctx context.Context, run *Run, name string, latest int) (int, error) {
	if err := present(ctx, "run", run); err != nil {
		return 0, err
	}
	c, err := enterDeprecated(ctx, run, namedCall)
	if err != nil {
		return 0, err
	}
	defer c.leave()
	if latest < 0 || latest > math.MaxInt32 {
		return 0, c.end(Fail(FailureInvalidStep, fmt.Errorf("the latest version of %q is %d, and must be from 0 to %d", name, latest, math.MaxInt32)))
	}
	if err := c.load(ctx); err != nil {
		return 0, err
	}
	path := c.scope.Child(name)
	marker, err := c.claim(context.WithoutCancel(ctx), c.step.path, path, journal.KindVersion)
	replayed := marker != nil
	if marker == nil && err == nil {
		marker, err = c.recordVersion(ctx, path, uint64(latest))
	}
	if err == nil {
		err = c.receive(context.WithoutCancel(ctx), path, marker, nil, replayed)
	}
	if err != nil {
		return 0, err
	}
	if marker.Number() > uint64(latest) {
		return 0, c.end(Code(FailureStepChanged, fmt.Errorf("the job has version %d of %q, and this worker knows up to %d: deploy the newer code", marker.Number(), path, latest)))
	}
	return int(marker.Number()), nil
}

func (c *call) recordVersion(ctx context.Context, path journal.Path, latest uint64) (*journal.Entry, error) {
	if err := c.mayProceed(string(path)); err != nil {
		return nil, err
	}
	if err := c.prepare(context.WithoutCancel(ctx), ""); err != nil {
		return nil, err
	}
	// After a plain continue this is no first run: the previous generation may have stopped anywhere.
	job := &c.run.Process
	first := (c.run.Number == 1 || c.run.startedHere()) && journal.BeginsEpoch(job)
	value := fmt.Sprint(c.replay.Version(latest, first || c.beyond))
	marker := &journal.Entry{Kind: journal.KindVersion, Path: path, Value: registry.JSON(value)}
	c.pin() // a later attempt may get 0
	defer c.unpin()
	return marker, c.record(ctx, marker)
}

// passedOutcome is called when this attempt has recorded the outcome of a path.
func (c *call) passedOutcome(path journal.Path) {
	if c.replay.StoppedAt(path) {
		c.passFrontier()
	}
}

// passFrontier notes that the handler has passed the point at which the previous attempt stopped.
// With goroutines, that attempt may have stopped at other points as well.
func (p *pass) passFrontier() { p.beyond = p.beyond || !p.concurrent }
