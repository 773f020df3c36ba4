package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// submit submits jobs until the load stops.
func (ws *Workers) submit(load context.Context) error {
	for i := 0; load.Err() == nil; i++ {
		id, plan, options := fmt.Sprint("plan-", i), ws.makePlan(), worker.Policy(0)
		if ws.draw(4) == 0 || slices.Contains(plan.Acts, history.Unkept) {
			options = worker.Policy(3)
		}
		options = append(options, work.ID(id), work.Priority(uint8(ws.draw(3))))
		// Nothing can be submitted during a fill, so further jobs are queued that start or resume in it.
		backlog := ws.Quota > 0 && i%3 > 0
		if backlog && i%3 == 1 {
			options = append(options, work.After(time.Duration(ws.draw(6000))*time.Millisecond))
		} else if backlog {
			plan.Acts = append([]history.Act{history.LongSleep, history.Step}, plan.Acts...)
		}
		ws.mu.Lock()
		ws.plans[id] = plan
		ws.mu.Unlock()
		for {
			_, err := work.Submit(load, ws.outside, worker.Kind, plan, options...)
			if err == nil {
				break
			}
			if load.Err() != nil {
				return nil // the outcome of the last submission is unknown
			}
			if registry.CodeOf(err) == registry.CodeAlreadyExists {
				return err
			}
			pauseIfFull(load, err)
		}
		ws.track(id)
		ws.people.Go(func() { ws.signal(load, id) })
		if !backlog {
			ws.rest(load, 20*time.Millisecond, 200*time.Millisecond)
		}
	}
	return nil
}

// track makes Finish wait for a job and record it.
func (ws *Workers) track(job string) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.submitted = append(ws.submitted, job)
}

// planActs has the actions from which plans are generated, as often as their weight.
var planActs = []history.Act{
	history.Step, history.Step, history.WaitFor, history.Question, history.Question, history.Sleep, history.Children, history.PutOff,
	history.Retried, history.Fallback, history.Loop, history.Timeout, history.SignalBranch, history.Parallel, history.Mapped,
}

// makePlan generates a job's plan.
func (ws *Workers) makePlan() (plan history.Plan) {
	step, call := drawOf(ws, history.Step, history.Step, history.Retried), history.Call
	// Many plans are short, so that even on a slow machine some jobs reach their call during an outage.
	for range drawOf(ws, 0, 0, 1, 1, 2, 3) {
		plan.Acts = append(plan.Acts, drawOf(ws, planActs...))
	}
	// A job with a recorded failure can be continued only if its own failure has a recorded cause.
	if step == history.Retried || slices.ContainsFunc(plan.Acts, history.Act.RecordsFailure) {
		call = history.DoCall
	}
	if len(plan.Acts) == 0 && ws.draw(4) > 0 || ws.draw(3) == 0 {
		// After a step, the next generation keeps all earlier results, also a question without an answer.
		plan.Acts = append(plan.Acts, step, call)
		if call == history.DoCall { // a replay whose own code fails for good before a recorded call has diverged
			plan.Acts = append(plan.Acts, step)
		}
	}
	if slices.Contains(plan.Acts, history.Call) {
		return plan
	}
	switch ws.draw(16) {
	case 0:
		plan.Acts = append(plan.Acts, history.Unkept)
	case 1:
		plan.Code = "refused"
	}
	return plan
}

func (ws *Workers) plan(job string) history.Plan {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.plans[job]
}

// signal sends as many signals as a job waits for, often before it starts waiting.
func (ws *Workers) signal(ctx context.Context, job string) {
	for _, act := range ws.plan(job).Acts {
		if act.TakesSignal() {
			ws.rest(ctx, 0, 400*time.Millisecond)
			ws.mu.Lock()
			ws.signals++
			value := fmt.Sprint("signal ", ws.signals)
			ws.mu.Unlock()
			untilAnswered(ctx, func() error { return work.Signal(ctx, ws.outside, job, worker.Signal, value) })
		}
	}
}

// untilAnswered retries a call until it succeeds, or the job has finished or does not exist.
func untilAnswered(ctx context.Context, call func() error) {
	for ctx.Err() == nil {
		err := call()
		if err == nil || errors.Is(err, registry.ErrTerminal) || errors.Is(err, registry.ErrNotFound) {
			return
		}
		pauseIfFull(ctx, err)
	}
}

// answerTimeout bounds all answers to one question.
const answerTimeout = 3 * time.Second

// answer answers a question, often more than once, when the job may already have asked the next.
func (ws *Workers) answer(job, number string) {
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	question, _ := strconv.ParseUint(number, 10, 64) // 0 matches no question
	for click := range 1 + ws.draw(3) {
		ws.rest(ctx, 0, 200*time.Millisecond)
		c := history.Click{Job: job, Value: fmt.Sprintf("%s/%d", number, click), Outcome: history.OK}
		if err := work.Answer(ctx, ws.outside, job, question, c.Value); errors.Is(err, work.ErrQuestionClosed) || registry.IsDefinite(err) {
			c.Outcome = history.Refused
		} else if err != nil {
			c.Outcome = history.Unknown
		}
		ws.recorder.Click(c)
	}
}
