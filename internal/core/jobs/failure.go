package jobs

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Failure is why a handler, or one run of a step's function, has no result. A function that returns it
// as its error ends the attempt, as if the handler had failed.
type Failure struct {
	Code, Message string
	// Final rules out a retry. Snooze asks for one that does not count as a failure.
	Final, Snooze bool
	// NotBefore replaces the backoff unless it is zero.
	NotBefore registry.Moment
	// Causes are the paths of the step errors that it wraps.
	Causes    []journal.Path
	Traceback string
}

func (f *Failure) Error() string { return f.Message }

// Fatal returns a failure that fails the job.
func Fatal(code, format string, args ...any) *Failure {
	return &Failure{Code: code, Message: fmt.Sprintf(format, args...), Final: true}
}

// ErrAtMostOnce is the failure of an at-most-once job that would need a second attempt.
var ErrAtMostOnce = Fatal(rules.FailureCannotWait, "an at-most-once job cannot be suspended: submit it without the once option")

// Permanent reports whether no retry could change the failure: it is final, or has a recorded cause.
func (f *Failure) Permanent(j *journal.Journal) bool { return f.Final || len(j.Causes(f.Causes)) > 0 }
