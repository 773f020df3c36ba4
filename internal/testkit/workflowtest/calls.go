package workflowtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// The names that programs use. Signals, answers and the results of children are integers.
const (
	SignalName = "go"
	ChildKind  = "generated-child"
	LimitKey   = "generated"
)

// World is what a program acts on, and reports to.
type World interface {
	// Observe is called by workflow code.
	Observe(Event)
	// Act is the function of a step, or sends a question. It returns an integer that no other run has returned.
	Act(ctx context.Context, call Call) (int64, error)
	// SQLStep makes a SQL step whose function acts.
	SQLStep(ctx context.Context, name string, call Call, opts []work.StepOption) (int64, error)
}

// Call describes a call or a block.
type Call struct {
	// Kind is question, signal, child, timer, cleanup or timeout, or for a step: sql, once, limited, risky
	// (which should often fail) or step (which should succeed).
	Kind     string
	Path     string
	Argument string
}

// Event is something that workflow code has seen. Every replay has to see the same.
type Event struct {
	Type EventType
	Call
	// Value is the result, or the code of the failure.
	Value string
	// AtMs is the workflow's time.
	AtMs int64
}

// EventType says what has happened to a call.
type EventType string

// The types of events. A call is rejected if its context is done from the start.
const (
	Called   EventType = "called"
	Rejected EventType = "rejected"
	Received EventType = "received"
	Failed   EventType = "failed"
	GaveUp   EventType = "gave_up"
)

// prefixKey has the scopes of a context. They are tracked here, so that the oracle notices if the engine loses one.
type prefixKey struct{}

func pathOf(ctx context.Context, name string) string {
	prefix, _ := ctx.Value(prefixKey{}).(string)
	return prefix + name
}

func withPrefix(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, prefixKey{}, pathOf(ctx, name)+"/")
}

func scope(ctx context.Context, name string) context.Context {
	return withPrefix(work.Scope(ctx, name), name)
}

func (in interpreter) name(word string) string {
	if !in.shares {
		return word + " " + strconv.Itoa(in.number)
	}
	in.counter++
	return word + " " + strconv.Itoa(in.counter)
}

func (in interpreter) argument() []int64 {
	if !in.shares {
		return []int64{}
	}
	return append([]int64{}, in.results...)
}

func (in interpreter) observe(what EventType, call Call, value string) {
	in.world.Observe(Event{what, call, value, in.nowMs()})
}

func (in interpreter) begin(ctx context.Context, kind, name string, argument any) Call {
	call := Call{kind, pathOf(ctx, name), fmt.Sprint(argument)}
	if ctx.Err() == nil {
		in.observe(Called, call, "")
	} else {
		in.observe(Rejected, call, "")
	}
	return call
}

// end reports the outcome of a call, and returns its error.
func (in interpreter) end(ctx context.Context, call Call, value any, err error) error {
	if world, isPlain := in.world.(PlainWorld); isPlain && err != nil {
		world.CallFailed(call, err, !isBranch(ctx))
	}
	if failure, ok := failureOf(err); ok {
		in.observe(Failed, call, failure.Code)
		return err
	}
	if err != nil {
		in.observe(GaveUp, call, "")
		return err
	}
	in.observe(Received, call, fmt.Sprint(value))
	if result, ok := value.(int64); ok {
		in.results = append(in.results, result)
	}
	return nil
}

// failureOf leaves out a call that its context has ended, which a plain job also reports as a StepError.
func failureOf(err error) (*work.StepError, bool) {
	failure, ok := errors.AsType[*work.StepError](err)
	isOfContext := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	return failure, ok && !(failure.Code == work.FailureInterrupted && isOfContext)
}

func (in interpreter) step(ctx context.Context, kind string, opts ...work.StepOption) error {
	name := in.name(kind)
	call := in.begin(ctx, kind, name, in.argument())
	opts = append(opts, work.StepInput(call.Argument))
	if kind == "once" {
		opts = append(opts, work.StepOnce())
	} else {
		opts = append(opts, work.StepAttempts(2), work.StepBackoff(in.delay, in.delay))
	}
	switch kind {
	case "limited":
		opts = append(opts, work.StepLimitKeys(LimitKey))
	case "sql":
		value, err := in.world.SQLStep(ctx, name, call, opts)
		return in.end(ctx, call, value, err)
	}
	value, err := work.Do(ctx, in.run, name, func(ctx context.Context) (int64, error) { return in.world.Act(ctx, call) }, opts...)
	return in.end(ctx, call, value, err)
}

// started is a future, with a function that awaits it and reports its outcome.
type started struct {
	future work.Awaitable
	read   task
}

func track[T any](in interpreter, call Call, future *work.Future[T]) started {
	return started{future, func(ctx context.Context) error {
		if err := in.ownCode(ctx); err != nil {
			return err
		}
		value, err := future.Await(ctx)
		return in.end(ctx, call, value, err)
	}}
}

func (in interpreter) timer(ctx context.Context) started {
	name := in.name("timer")
	return track(in, in.begin(ctx, "timer", name, in.delay), work.Timer(ctx, in.run, name, in.delay))
}

func (in interpreter) signal(ctx context.Context, word string) started {
	ctx = scope(ctx, in.name(word))
	return track(in, in.begin(ctx, "signal", SignalName, ""), work.OnSignal[int64](ctx, in.run, SignalName))
}

func (in interpreter) question(ctx context.Context) started {
	name := in.name("question")
	call := in.begin(ctx, "question", name, "")
	return track(in, call, work.Question[int64](ctx, in.run, name, 3*in.delay, func(ctx context.Context, _ uint64) error {
		_, err := in.world.Act(ctx, call)
		return err
	}))
}

func (in interpreter) spawn(ctx context.Context) started {
	name := in.name("child")
	call := in.begin(ctx, "child", name, in.argument())
	return track(in, call, work.Spawn[int64](ctx, in.run, name, ChildKind, in.argument(), Retries()...))
}

// Retries returns the options of a job that outlasts any number of crashes.
func Retries() []work.Option {
	return []work.Option{work.Attempts(0), work.Backoff(10*time.Millisecond, 100*time.Millisecond)}
}

func (in interpreter) timeout(ctx context.Context, body task) error {
	name := in.name("timeout")
	call := in.begin(ctx, "timeout", name, in.delay)
	limited, cancel := work.WithTimeout(ctx, in.run, name, in.delay)
	defer cancel()
	err := body(limited)
	if limited.Err() == context.DeadlineExceeded && context.Cause(limited) != context.Cause(ctx) {
		in.observe(Failed, call, "")
	}
	return err
}

func (in interpreter) cleanup(ctx context.Context, body task) error {
	call := in.begin(ctx, "cleanup", in.name("cleanup"), "")
	err := body(ctx)
	if ctx.Err() == nil {
		in.observe(Received, call, "")
	}
	return err
}

// NeedsConsent reports whether a continue was rejected because an operator has to accept a risk.
func NeedsConsent(err error) bool {
	return err != nil && slices.ContainsFunc([]string{"--force", "--from", "--include-once"}, func(flag string) bool {
		return strings.Contains(err.Error(), flag)
	})
}
