package worker

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// The provider is down for the first part of each period, for all workers alike.
const outage, outagePeriod = 6 * time.Second, 8 * time.Second

// attempt is one attempt at a plan.
type attempt struct {
	*worker
	run *work.Run

	// seenMu guards seen against the functions of steps.
	seenMu sync.Mutex
	seen   history.Attempt
	// rejectedCalls has the methods whose last call was rejected for lack of memory.
	rejectedCalls sync.Map
}

// handle makes an attempt at a plan. The result of the job is the token of the
// attempt.
func (w *worker) handle(ctx context.Context, run *work.Run, plan history.Plan) (token uint64, err error) {
	a := &attempt{worker: w, run: run, seen: history.Attempt{
		Job: run.ID(), Worker: w.Name, Token: run.Lease().Fence().FencingToken, Number: run.Attempt(), Life: run.Process().Life, BeganNs: w.nowNs(),
		Keyed: plan.Keyed,
	}}
	a.note(func() {})
	w.running.Store(a.seen.Token, a)
	defer w.running.Delete(a.seen.Token)
	returns := func(how history.Return, code string) {
		a.note(func() { a.seen.ReturnNs, a.seen.Return, a.seen.Code = a.nowNs(), how, code })
	}
	defer func() {
		if panicked := recover(); panicked != nil {
			returns(history.Failed, work.FailurePanic)
			panic(panicked)
		}
	}()
	listens := ctx
	// Some handlers do not listen to their context. Their steps count as a cleanup, which rules out a continue.
	if needsContinue := slices.Contains(plan.Acts, history.Call) || slices.Contains(plan.Acts, history.DoCall); !needsContinue && a.draw(8) == 0 {
		ctx = context.WithoutCancel(ctx)
	}
	err = a.do(context.WithValue(ctx, attemptKey{}, a), plan)
	if _, full := StateSize(err); full && ctx.Err() == nil {
		a.note(func() { a.seen.NoRoom = true })
	}
	var chosen *ending
	switch {
	case err == nil:
		returns(history.Completed, "")
	case errors.Is(err, work.ErrWaiting):
		returns(history.Waiting, "")
	case errors.As(err, &chosen):
		a.seen.AfterMs = chosen.after.Milliseconds()
		returns(chosen.how, chosen.code)
	case context.Cause(listens) == work.ErrDraining:
		returns(history.Stopped, "")
	case stepCode(err) != "":
		returns(history.Final, stepCode(err))
	default:
		returns(history.Failed, work.FailureHandler)
	}
	return a.seen.Token, err
}

// ending is an error that the plan or chance has chosen.
type ending struct {
	error
	how   history.Return
	code  string
	after time.Duration
}

func (e *ending) Unwrap() error { return e.error }

// held notes that the handler still holds its lease. The clock is read first: the
// lease was held then, too.
func (a *attempt) held() {
	if now := a.nowNs(); a.run.Lease().Err() == nil {
		a.seen.HeldNs = now
	}
}

// note changes what is known of the attempt, and reports it to the harness.
func (a *attempt) note(change func()) {
	a.seenMu.Lock()
	defer a.seenMu.Unlock()
	a.held()
	change()
	a.send(Message{Attempt: &a.seen})
}

// do does what the plan says, and fails at times.
func (a *attempt) do(ctx context.Context, plan history.Plan) error {
	for i, act := range plan.Acts {
		if err := a.mishap(ctx); err != nil {
			return err
		}
		got, err := a.act(ctx, i, act)
		if err != nil {
			return err
		}
		a.seen.Got = append(a.seen.Got, got)
	}
	if err := a.mishap(ctx); err != nil {
		return err
	}
	if plan.Code != "" {
		return &ending{work.Fail(plan.Code, nil), history.Final, plan.Code, 0}
	}
	return nil
}

// mishap is what comes between two acts: nothing, a failure, or no time now.
func (a *attempt) mishap(ctx context.Context) error {
	a.rest(ctx, 50*time.Millisecond)
	a.held()
	switch after := a.drawTime(50*time.Millisecond, 400*time.Millisecond); a.draw(40) {
	case 0, 1:
		return errors.New("made up")
	case 2:
		return &ending{work.Retry(after, work.Code("busy", nil)), history.Failed, "busy", after}
	case 3:
		return &ending{work.Snooze(after), history.Snoozed, "", after}
	case 4:
		panic("made up")
	}
	return nil
}

// effect notes a side effect before it is done.
func (a *attempt) effect(act int, value string) {
	a.note(func() { a.seen.Effects = append(a.seen.Effects, history.Effect{Act: act, Value: value}) })
}

// act does one act, and returns its result.
func (a *attempt) act(ctx context.Context, i int, act history.Act) (got string, err error) {
	// No other effect has this value.
	name, effect := fmt.Sprint(act, " ", i), fmt.Sprintf("%d.%d", a.seen.Token, i)
	switch act {
	case history.Step:
		return work.Do(ctx, a.run, name, func(context.Context) (string, error) {
			a.note(func() {
				a.seen.Effects = append(a.seen.Effects, history.Effect{Act: i, Value: effect, Succeeded: true})
			})
			return effect, nil
		})
	case history.Unkept:
		done := false
		_, err := work.Do(ctx, a.run, name, func(context.Context) (float64, error) {
			a.effect(i, effect)
			done = true
			return math.NaN(), nil
		})
		if done && err != nil {
			err = &ending{err, history.Final, work.FailureOutput, 0}
		}
		return "", err
	case history.Call:
		return "", a.call()
	case history.WaitFor:
		return work.OnSignal[string](work.Scope(ctx, name), a.run, Signal).Await(ctx)
	case history.Sleep:
		return "", a.sleep(ctx, name, a.drawTime(50*time.Millisecond, 400*time.Millisecond))
	case history.LongSleep:
		if !a.Outages { // the end of the run waits for the last worker
			return "", a.sleep(ctx, name, time.Millisecond)
		}
		return "", a.sleep(ctx, name, a.drawTime(2*time.Second, 8*time.Second))
	case history.Children:
		ids := history.ChildrenOf(a.run.ID(), i)
		if err := a.submit(ctx, i, name, effect, history.Plan{}, work.ID(ids[0]), work.ID(ids[1])); err != nil {
			return "", err
		}
		results, err := work.AwaitChildren[uint64](ctx, a.run, ids...)
		return fmt.Sprint(results), err
	case history.PutOff:
		ids := history.ChildrenOf(a.run.ID(), i)
		return "", a.submit(ctx, i, name, effect, history.Plan{Unseen: true},
			func(r *registry.ProcessRegistration) { work.ID(ids[0])(r); work.After(time.Until(farAway))(r) },
			func(r *registry.ProcessRegistration) { work.ID(ids[1])(r); work.Timeout(-time.Second)(r) })
	}
	return a.namedAct(ctx, i, act, name)
}

func (a *attempt) sleep(ctx context.Context, name string, d time.Duration) error {
	_, err := work.Timer(ctx, a.run, name, d).Await(ctx)
	return err
}

// drawDeadline draws the time for an answer, which is sometimes too short.
func (a *attempt) drawDeadline() time.Duration {
	return []time.Duration{50 * time.Millisecond, 2 * time.Second}[min(1, a.draw(5))]
}

func (w *worker) providerIsDown() bool {
	return w.Outages && time.Duration(w.nowNs())%outagePeriod < outage
}

// call calls the provider. In an outage a job uses up its attempts, or fails at once if they have no bound.
func (a *attempt) call() error {
	switch {
	case !a.providerIsDown():
		return nil
	case a.run.Process().Policy.MaxFailures > 0:
		return &ending{work.Code(history.ProviderDown, nil), history.Failed, history.ProviderDown, 0}
	}
	return &ending{work.Fail(history.ProviderDown, nil), history.Final, history.ProviderDown, 0}
}

// farAway is later than any run, and than a time.Duration can count.
var farAway = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// submit submits a job for each option, in a step.
func (a *attempt) submit(ctx context.Context, i int, name, effect string, plan history.Plan, options ...work.Option) error {
	_, err := work.Do(ctx, a.run, name, func(ctx context.Context) (string, error) {
		a.effect(i, effect)
		var submissions []work.Submission
		for _, option := range options {
			submissions = append(submissions, work.Submission{Kind: Kind, Input: plan, Options: append(Policy(0), option, work.CausedBy(a.run.ID()))})
		}
		for {
			// A retry of the step, as in a full state, would look like a lost result.
			_, err := work.SubmitAll(ctx, a.client, submissions)
			if err == nil || !retry.Sleep(ctx, 100*time.Millisecond) {
				return effect, err
			}
		}
	})
	return err
}
