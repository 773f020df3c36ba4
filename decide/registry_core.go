package decide

import (
	"context"
	"io"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Log is the command log and state that a [Registry] runs on.
type Log interface {
	// Propose runs decide on the applied state, commits and applies the command, and returns its
	// result. Errors have type [*registry.Error]. A rejection by the state machine is returned in
	// the result.
	Propose(ctx context.Context, decide Decision) (fsm.Result, error)
	// Read calls read with a state that satisfies the context's read level.
	Read(ctx context.Context, read func(fsm.View)) error
	// AwaitReady waits up to waitMs until done is true for the applied state. It checks again
	// whenever a process of the given kinds, or of any kind if none is given, becomes ready. It may
	// return early. Errors have type [*registry.Error].
	AwaitReady(ctx context.Context, kinds []string, waitMs uint64, done func(fsm.View) bool) error
}

// Clock is the optional interface that a [Log] must implement to support schedules.
type Clock interface {
	// NowMs returns the timestamp of the next entry, or slightly less. The state's own clock does
	// not advance without writes.
	NowMs() uint64
}

// Records reads records of the applied state.
type Records interface {
	// Process returns nil if there is no such process.
	Process(id string) *registry.ProcessRecord
}

// Decision builds a command. It runs without the state lock, because validating a payload may be
// slow. The state may therefore change before the command is applied, which [fsm.Command.Life]
// detects.
type Decision func(Records) (fsm.Command, error)

// Registry implements [registry.Registry] on top of a [Log]. It is safe for concurrent use.
type Registry struct {
	log     Log
	tier    registry.DurabilityTier
	entropy io.Reader
	schemas *schemaCache
	heard   *heard
	// repairs holds a token for each call that plans a continue.
	repairs chan struct{}
	// repairing is held by a repair from its plan until that is applied.
	repairing repairLock
	// clock is nil if the log does not run schedules.
	clock Clock
	zones *timeZones
	// naming is nil if the log gives no names to answers.
	naming namingLog
	// locks is nil if the log has no queues for locks.
	locks lockLog
	// work and template are shared by the operations of a batch, and nil outside of one.
	work     *rules.Work
	template *template
}

var (
	_ registry.Registry  = (*Registry)(nil)
	_ registry.Batches   = (*Registry)(nil)
	_ registry.Fences    = (*Registry)(nil)
	_ registry.Queue     = (*Registry)(nil)
	_ registry.Locks     = (*Registry)(nil)
	_ registry.Pruning   = (*Registry)(nil)
	_ registry.Sessions  = (*Registry)(nil)
	_ registry.Tokens    = (*Registry)(nil)
	_ registry.Schedules = (*Registry)(nil)
)

// NewRegistry returns a registry on top of log. entropy supplies random bytes for tokens; it must
// be safe for concurrent use and never fail.
func NewRegistry(log Log, tier registry.DurabilityTier, entropy io.Reader) *Registry {
	clock, _ := log.(Clock)
	naming, _ := log.(namingLog)
	locks, _ := log.(lockLog)
	return &Registry{
		log: log, clock: clock, zones: zonesOf(log), tier: tier, entropy: entropy, schemas: newSchemaCache(), heard: new(heard),
		repairs: make(chan struct{}, maxRepairs), repairing: newRepairLock(), naming: naming, locks: locks,
	}
}

// Through returns a copy of r that uses the log returned by wrap. Calls for locks bypass that log,
// unless it has the methods for their queues.
func Through(r *Registry, wrap func(Log) Log) *Registry {
	through := *r
	through.log = wrap(r.log)
	if locks, ok := through.log.(lockLog); ok {
		through.locks = locks
	}
	return &through
}

// newWork returns the CPU budget for one call.
func (r *Registry) newWork(ctx context.Context) *rules.Work {
	if r.work != nil {
		return r.work
	}
	return rules.NewWork(ctx)
}

// maxDecisions limits how often a request is decided when it keeps conflicting. See spec A12.
const maxDecisions = 3

// propose proposes the decision, and decides again if the process's generation changed in between.
func (r *Registry) propose(ctx context.Context, decide Decision) (fsm.Result, error) {
	if stamp := registry.OptionsFrom(ctx).Session; stamp != nil {
		header, err := sessionHeader(*stamp)
		if err != nil {
			return fsm.Result{}, err
		}
		decide = decide.inSession(header)
	}
	decide = decide.by(callerOf(ctx))
	if options := registry.OptionsFrom(ctx); options.WithoutLocks {
		decide = decide.withoutLocks(options.Caller)
	}
	for range maxDecisions {
		result, err := r.log.Propose(ctx, decide)
		if isLateAnswer(err) {
			result, err = r.proposeAfterPending(ctx, decide)
		}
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
		"the call conflicted %d times with concurrent changes (a new generation, new event types or a schedule change): nothing was applied, try again", maxDecisions)
}

// write proposes a command that has no result, unless an argument is invalid.
func (r *Registry) write(ctx context.Context, invalid error, body fsm.Body) error {
	if invalid != nil {
		return invalid
	}
	_, err := r.propose(ctx, command(body, nil))
	return err
}

// by adds the caller, if any, to the command.
func (d Decision) by(caller *fsm.Caller) Decision {
	if caller == nil {
		return d
	}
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
