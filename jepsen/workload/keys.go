package workload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// serialBacklog limits the queue of a serial key, which the last worker can only drain one by one.
	serialBacklog = 4
	// debouncePeriod is about the time between two submissions, so that some arrive during a run.
	debouncePeriod = 150 * time.Millisecond
)

// submitWithKeys submits under each key until the load ends.
func (ws *Workers) submitWithKeys(load context.Context) error {
	var submitting sync.WaitGroup
	keys := history.Keys()
	failures := make([]error, len(keys))
	for i, key := range keys {
		submitting.Go(func() { failures[i] = ws.submitUnder(load, key) })
	}
	submitting.Wait()
	return errors.Join(failures...)
}

// submitUnder makes one submission at a time. A third of them repeat an earlier one.
func (ws *Workers) submitUnder(load context.Context, key history.Key) error {
	var sent []work.Submission
	for ; load.Err() == nil; ws.restUnder(load, key) {
		s := history.Submission{Keyed: history.Keyed{Key: key, Number: len(sent) + 1}}
		switch {
		case len(sent) > 0 && ws.draw(3) == 0:
			// A recent one may belong to a job that has not started, and an old one may be in a snapshot.
			s.Repeat, s.Number = true, len(sent)-ws.draw(drawOf(ws, min(3, len(sent)), len(sent)))
		case key == history.SerialKey && len(sent) >= serialBacklog && !ws.hasFinished(load, history.Keyed{Key: key, Number: s.Number - serialBacklog}.ID()):
			continue
		default:
			sent = append(sent, ws.makeKeyed(s.Keyed))
		}
		if err := ws.send(load, s, sent[s.Number-1]); err != nil {
			return fmt.Errorf("submit %s: %w", s.ID(), err)
		}
	}
	return nil
}

// restUnder pauses between two submissions. Debounced ones come in bursts, or a short run might never
// merge three into one job.
func (ws *Workers) restUnder(load context.Context, key history.Key) {
	if key == history.DebounceKey && ws.draw(2) == 0 {
		return
	}
	ws.rest(load, 20*time.Millisecond, 250*time.Millisecond)
}

func (ws *Workers) hasFinished(ctx context.Context, job string) bool {
	record, err := ws.outside.GetProcess(ctx, job)
	return err == nil && record.Status.State.Terminal()
}

// makeKeyed generates a short job. The handler adds failures and snoozes of its own.
func (ws *Workers) makeKeyed(k history.Keyed) work.Submission {
	plan := history.Plan{Keyed: k, Acts: []history.Act{history.Step}}
	if ws.draw(2) == 0 {
		plan.Acts = append(plan.Acts, history.Sleep, history.Step)
	}
	if ws.draw(8) == 0 {
		plan.Code = "refused"
	}
	// Only jobs with unlimited attempts are certain to run.
	kind, name, attempts := worker.KeyedKind, string(k.Key), uint64(0)
	options := []work.Option{work.ID(k.ID()), work.Priority(uint8(1 + ws.draw(3)))}
	switch k.Key {
	case history.SerialKey:
		kind, attempts = drawOf(ws, worker.Kind, worker.KeyedKind), drawOf[uint64](ws, 0, 0, 1)
	case history.UniqueKey:
		options, attempts = append(options, work.Unique(name)), drawOf[uint64](ws, 0, 0, 1)
	case history.UntilStartedKey:
		options = append(options, work.UniqueUntilStarted(name))
	case history.DebounceKey:
		options = append(options, work.Debounce(name, debouncePeriod), work.DebounceMaxWait(4*debouncePeriod))
	}
	if k.Key.IsSerial() {
		options = append(options, work.Serial(name))
	}
	return work.Submission{Kind: kind, Input: plan, Options: append(options, worker.Policy(attempts)...)}
}

// send retries a submission until it is acknowledged or the load ends, and records the response.
func (ws *Workers) send(load context.Context, s history.Submission, what work.Submission) error {
	s.InvokeNs = time.Now().UnixNano() - ws.options.Began.UnixNano()
	for ; load.Err() == nil; ws.rest(load, 50*time.Millisecond, 150*time.Millisecond) {
		var info registry.AnswerInfo
		job, err := work.Submit(registry.WithAnswerInfo(load, &info), drawOf(ws, ws.sessionless, ws.sessionless, ws.outside), what.Kind, what.Input, what.Options...)
		if errors.Is(err, registry.ErrAlreadyExists) || errors.Is(err, registry.ErrInvalidArgument) {
			return err
		}
		if err != nil {
			continue
		}
		var input history.Plan
		if err := json.Unmarshal(job.Input, &input); err != nil {
			return err
		}
		s.ReturnNs, s.Job, s.Revision, s.Input = ws.recorder.NowNs(), job.ID, info.Revision, input.Keyed.Number
		ws.recorder.Submission(s)
		if !s.Repeat && !s.Merged() {
			ws.track(s.Job)
		}
		return nil
	}
	return nil
}
