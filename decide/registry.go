package decide

import (
	"context"
	"io"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Log is where a Registry writes and reads.
type Log interface {
	// Propose decides a command on the applied state, commits and applies it, and
	// returns its result. Errors are of type *registry.Error. If the state machine
	// refuses the command, the refusal is in the result.
	Propose(ctx context.Context, decide Decision) (fsm.Result, error)
	// Read calls a function with a state that is as current as the context's read
	// level asks for.
	Read(ctx context.Context, read func(fsm.View)) error
	// AwaitReady waits up to waitMs until done is true for the applied state. It
	// checks again when a process of these kinds becomes ready; none means all
	// kinds. It may return early. Errors are of type *registry.Error.
	AwaitReady(ctx context.Context, kinds []string, waitMs uint64, done func(fsm.View) bool) error
}

// Clock is what a Log needs, beside its own methods, for schedules.
type Clock interface {
	// NowMs is the time of the next entry, or a little less. The clock of the state stands
	// still while nobody writes.
	NowMs() uint64
}

// Records reads records of the applied state.
type Records interface {
	// Process returns nil if there is no such process.
	Process(id string) *registry.ProcessRecord
}

// Decision makes a command. It runs without the lock of the state, because
// checking a payload may take long. So the state may have changed when the
// command is applied: the command's life tells.
type Decision func(Records) (fsm.Command, error)

// Registry implements registry.Registry over a Log. It is safe for concurrent
// use.
type Registry struct {
	log     Log
	tier    registry.DurabilityTier
	entropy io.Reader
	schemas *schemaCache
	heard   *heard
	// clock is nil if the log does not run schedules.
	clock Clock
	// work is shared by the operations of a batch, and nil outside of one.
	work *rules.Work
}

var (
	_ registry.Registry  = (*Registry)(nil)
	_ registry.Batches   = (*Registry)(nil)
	_ registry.Fences    = (*Registry)(nil)
	_ registry.Queue     = (*Registry)(nil)
	_ registry.Pruning   = (*Registry)(nil)
	_ registry.Sessions  = (*Registry)(nil)
	_ registry.Tokens    = (*Registry)(nil)
	_ registry.Schedules = (*Registry)(nil)
)

// NewRegistry returns a registry over a log. entropy gives the random bits for
// tokens; it must be safe for concurrent use and never fail.
func NewRegistry(log Log, tier registry.DurabilityTier, entropy io.Reader) *Registry {
	clock, _ := log.(Clock)
	return &Registry{log: log, clock: clock, tier: tier, entropy: entropy, schemas: newSchemaCache(), heard: new(heard)}
}

// Through returns a copy of a registry that writes to and reads from the log that wrap
// returns.
func Through(r *Registry, wrap func(Log) Log) *Registry {
	through := *r
	through.log = wrap(r.log)
	return &through
}

// newWork counts the steps of one call.
func (r *Registry) newWork(ctx context.Context) *rules.Work {
	if r.work != nil {
		return r.work
	}
	return rules.NewWork(ctx)
}

// maxDecisions is how often a request is decided if the process is pruned and
// registered anew each time. Spec A12.
const maxDecisions = 3

// propose proposes the decision, and decides again if the process was pruned
// and registered anew in between.
func (r *Registry) propose(ctx context.Context, decide Decision) (fsm.Result, error) {
	if stamp := registry.OptionsFrom(ctx).Session; stamp != nil {
		header, err := sessionHeader(*stamp)
		if err != nil {
			return fsm.Result{}, err
		}
		decide = decide.inSession(header)
	}
	if caller := callerOf(ctx); caller != nil {
		decide = decide.by(caller)
	}
	for range maxDecisions {
		result, err := r.log.Propose(ctx, decide)
		if err != nil {
			return result, err
		}
		if result.LifeMismatch {
			continue
		}
		if result.Refusal != nil {
			return result, result.Refusal
		}
		return result, nil
	}
	return fsm.Result{}, registry.Errorf(registry.CodeOverloaded, registry.Fields{},
		"the process was registered anew, or got event types, or the schedule changed, %d times while the call was decided: nothing was done, try again", maxDecisions)
}

// by adds the caller to the command.
func (d Decision) by(caller *fsm.Caller) Decision {
	return func(records Records) (fsm.Command, error) {
		c, err := d(records)
		c.Caller = caller
		return c, err
	}
}

// command is for bodies that do not depend on the state.
func command(body fsm.Body, fence *registry.Fence) Decision {
	return func(Records) (fsm.Command, error) { return fsm.Command{Body: body, Fence: fence}, nil }
}

// DurabilityTier implements registry.Processes.
func (r *Registry) DurabilityTier() registry.DurabilityTier { return r.tier }
