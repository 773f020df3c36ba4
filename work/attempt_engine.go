package work

import (
	"context"
	"io"
	"log/slog"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// engine runs the handler of one attempt: [workflowHost] a workflow, and [plainRun] a plain job.
type engine interface {
	engineCalls
	engineLifecycle
}

// engineCalls has the public calls, after the check of their context and run. Methods cannot be generic, so they
// take a reflect.Type, and return a value of that type or nil, which [typed] converts.
type engineCalls interface {
	do(ctx context.Context, step stepCall) (any, error)
	timer(ctx context.Context, name string, start *journal.Entry) future
	onSignal(ctx context.Context, name string, t reflect.Type) future
	question(ctx context.Context, name string, within time.Duration, prompt Prompt, answers answerCheck) future
	spawn(ctx context.Context, name, kind string, input any, opts []Option, t reflect.Type) future
	await(ctx context.Context, f *future) (any, error)
	// join makes the group's value with collect.
	join(ctx context.Context, kind journal.Group, members []*future, collect func([]any) any) future
	selectFirst(ctx context.Context, members []*future) (index int, err error)
	runMap(ctx context.Context, name string, count, limit int, itemAt func(int) mapCall) error
	continueAsNew(ctx context.Context, input registry.JSON, altered *valuecheck.Alteration) error
	shouldContinueAsNew(ctx context.Context, name string) (bool, error)
	cancelReason() *string
	replaying(ctx context.Context) bool
	// stream and logger serve the code outside steps.
	stream(ctx context.Context, name string) io.Writer
	logger(ctx context.Context) *slog.Logger
	// defersProgress reports whether the engine has taken the value for its next write.
	defersProgress(value registry.JSON) bool

	// In a plain job, this ends the attempt.
	enterWorkflow(ctx context.Context) (*workflow.Workflow, error)
	// In a workflow, these end the attempt.
	requirePlainJob(ctx context.Context) error
	awaitChild(ctx context.Context, id string, siblings []string) (registry.ProcessAwaitOutput, error)
}

// engineLifecycle is what an attempt asks and tells its engine.
type engineLifecycle interface {
	// runHandler does not return its results, because the handler may end the goroutine with runtime.Goexit.
	runHandler(output *registry.ProcessAwaitOutput, err *error)
	handlerResult(output *registry.ProcessAwaitOutput, err error) result
	declaresVersion() bool
	// deliverCause tells the handler of an interrupt, if there is one. The caller holds the attempt's lock.
	deliverCause()
	// The callers of these two hold the journal's lock.
	afterFirstRead()
	activity() activity

	// runsOn reports whether the job is suspended, and its handler does not know.
	runsOn() bool
	// noteRunningOn is called if the attempt ends before its handler has returned.
	noteRunningOn(returned <-chan struct{})
	// followSuspension is called when the attempt's outcome has been written.
	followSuspension(ctx context.Context, outcome Outcome)
}

// activity describes the code outside steps, for an attempt that wants to yield or to lend its slot.
type activity struct {
	inCall, needsSlot bool
	// holdsWork means that the code has something that the journal lacks.
	holdsWork bool
	// pendingBytes is the size of the inputs of the children that are not stored yet.
	pendingBytes int
}

// typed converts a value from an engine to T. A nil value becomes the zero value.
func typed[T any](value any, err error) (T, error) {
	converted, _ := value.(T)
	return converted, err
}

// undoneAdvice ends the errors of both engines that mention --lenient.
const undoneAdvice = workflow.UndoneAdvice
