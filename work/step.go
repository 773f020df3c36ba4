package work

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Step runs fn and keeps its result, so that a later attempt at the job gets the
// result and does not run fn again. An error of fn is returned and not kept. If
// the worker dies before the result is stored, fn runs again. Its effects
// outside the job must not happen twice then: give the other service an
// idempotency key, for example the id of the job and the name of the step.
//
// A result can be kept if it has a JSON form of registry.MaxJSONBytes at most,
// and the job has fewer than registry.MaxEventsPerProcess events. If it cannot be
// kept and the handler then fails, the job ends as failed, with FailureOutput:
// another attempt would run fn again.
//
// A name may be used again, as in a loop: its results are kept in their order.
// Steps that run at the same time need different names.
func Step[T any](ctx context.Context, run *Run, name string, fn func(ctx context.Context) (T, error)) (T, error) {
	var value T
	if err := cmp.Or(present(ctx, "run", run), rules.ValidatePresent("fn", fn)); err != nil {
		return value, err
	}
	kept, inherited, err := run.journal.kept(ctx, run, name)
	if err != nil {
		return value, err
	}
	if kept == nil {
		if value, err = runStep(ctx, run, name, fn); err != nil {
			return value, err
		}
		return value, run.journal.keep(ctx, run, name, value)
	}
	return decodeKept[T](run, name, kept, inherited)
}

// journal has the results and signals in the events of a job, and counts the ones that this
// attempt has been given.
type journal struct {
	mu sync.Mutex
	// read is the sequence of the last event that was read. complete tells that
	// there were no more.
	read     uint64
	complete bool
	// steps has the kept results by their replay keys, signals the values by name, and
	// answers the answers to questions by their replay keys.
	steps, answers map[string]registry.JSON
	signals        map[string][]registry.JSON
	// done counts the steps of this attempt that have a result, by name, and taken
	// the signals that it was given.
	done, taken map[string]int
	// unasked has the names of the inherited steps that this attempt was not given, by replay key.
	// retyped are those with fields that the handler does not know.
	unasked map[string]string
	retyped []string
}

// kept returns the result of the next step of a name, or nil if there is none
// yet. inherited tells that an earlier life of the job stored it.
func (j *journal) kept(ctx context.Context, run *Run, name string) (result registry.JSON, inherited bool, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if run.parked() {
		return nil, false, ErrWaiting
	}
	if !j.complete {
		if err := j.update(ctx, run); err != nil {
			return nil, false, err
		}
	}
	if value := j.steps[j.nextKey(name)]; value != nil {
		_, inherited = j.unasked[j.nextKey(name)]
		delete(j.unasked, j.nextKey(name))
		j.done[name]++
		return value, inherited, nil
	}
	// A step is not run if its result could not be kept.
	_, invalid := rules.ValidateAppendRequest(j.event(name, registry.JSON(`null`)))
	if err := cmp.Or(rules.ValidateUTF8("name", name), invalid); err != nil {
		return nil, false, run.cannotKeep(name, err)
	}
	if j.read >= registry.MaxEventsPerProcess {
		return nil, false, run.cannotKeep(name, fmt.Errorf("the job has %d events, and may have no more", j.read))
	}
	return nil, false, nil
}

// signal returns the next signal of a name, or parks the job until one comes.
func (j *journal) signal(ctx context.Context, run *Run, name string) (registry.JSON, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if run.parked() {
		return nil, ErrWaiting
	}
	if len(j.signals[name]) <= j.taken[name] {
		if err := j.update(ctx, run); err != nil {
			return nil, err
		}
	}
	if len(j.signals[name]) <= j.taken[name] {
		return nil, run.park(registry.Parking{EventTypes: []string{EventSignal}, AfterSequence: j.read})
	}
	j.taken[name]++
	return j.signals[name][j.taken[name]-1], nil
}

// keep stores the result of the next step of a name. The step is done, so this
// goes on for as long as the lease is trusted, also when ctx has ended.
func (j *journal) keep(ctx context.Context, run *Run, name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return run.cannotKeep(name, err)
	}
	payload, err := json.Marshal(named{name, text})
	if err != nil {
		return run.cannotKeep(name, err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(run.lease.Context(), cancel)()
	j.mu.Lock()
	event := j.event(name, payload)
	j.done[name]++
	j.mu.Unlock()
	// Without the lock, so that steps which run at the same time are stored together.
	err = retryWhileTrusted(ctx, run.lease, func(ctx context.Context) error {
		_, err := run.lease.AppendEvent(ctx, event)
		return err
	})
	if err == nil {
		return nil
	}
	j.mu.Lock()
	j.done[name]--
	j.mu.Unlock()
	if neverStored(err) {
		return run.cannotKeep(name, err)
	}
	return err
}

// event makes the event that keeps the result of the next step of a name.
func (j *journal) event(name string, payload registry.JSON) registry.ProcessEventAppendRequest {
	return registry.ProcessEventAppendRequest{EventType: EventStep, Payload: payload, Replay: &registry.Replay{Key: j.nextKey(name)}}
}

// nextKey returns the replay key of the next step of a name.
func (j *journal) nextKey(name string) string {
	return fmt.Sprintf("%s:%d:%s", EventStep, j.done[name]+1, name)
}

// update reads the events that have come since the last time. It needs the lock.
func (j *journal) update(ctx context.Context, run *Run) error {
	if j.steps == nil { // only now, since most jobs have no steps
		j.steps, j.answers, j.signals = make(map[string]registry.JSON), make(map[string]registry.JSON), make(map[string][]registry.JSON)
		j.done, j.taken, j.unasked = make(map[string]int), make(map[string]int), make(map[string]string)
	}
	if !j.complete {
		// The job may come from an older version, or from another program.
		if err := addEventTypes(ctx, run.registry, run.process); err != nil {
			return err
		}
	}
	after := j.read
	for event, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return run.registry.EventsAfter(ctx, run.process.ID, after, page)
	}) {
		if err != nil {
			return err
		}
		j.read = event.Sequence
		if event.EventType == registry.EventCancelRequested {
			// A parked job is woken only by events behind the last one that it has read.
			run.interrupt(ErrCancelRequested, func() { run.cancelling = cancelReason(event) })
		}
		if event.EventType != EventStep && event.EventType != EventSignal {
			continue
		}
		var payload named
		if json.Unmarshal(event.Payload, &payload) != nil {
			continue // not written by this package
		}
		switch {
		case event.EventType == EventStep:
			j.steps[event.ReplayKey] = payload.Value
			if event.Sequence <= run.keptEvents() {
				j.unasked[event.ReplayKey] = payload.Name
			}
		case strings.HasPrefix(event.ReplayKey, rules.AnswerKey):
			j.answers[event.ReplayKey] = payload.Value
		default:
			j.signals[payload.Name] = append(j.signals[payload.Name], payload.Value)
		}
	}
	j.complete = true
	return nil
}
