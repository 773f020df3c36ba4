//go:build unix && slow

package scenarios

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// A job is given up when it has been silent for longer than the fallback wake of a suspension
	// takes, or is still being replayed long after the last fault.
	longestSilence  = 50 * time.Second
	longestRecovery = 2 * time.Minute
	// A strict job that has stopped this often is made lenient, as an operator would.
	mostStops = 2
	// The backoff after a stop grows with every kill before it, so the test ends it after this time.
	longestBackoff = 5 * time.Second
	// Tests of up to this many handlers do not wait for fallback wakes.
	mostImpatientHandlers = 300
)

// watchedJob runs one handler, and plays the world around it: it sends the signals, and cancels the job.
type watchedJob struct {
	*job
	replays *replays
	plan    plan
	// returned is notified when a run of the handler has returned.
	returned chan struct{}

	nodes   map[string]*node
	record  registry.ProcessRecord
	journal []registry.ProcessEvent

	lock sync.Mutex
	seen []observation
	sent map[string]bool
}

func (r *replays) watch(p plan) *watchedJob {
	j := &watchedJob{
		job: &job{world: r.world, t: r.t, id: fmt.Sprint("handler-", p.Number)}, replays: r, plan: p,
		returned: make(chan struct{}, 1), sent: make(map[string]bool), nodes: newHistory(p).nodes,
	}
	r.watched.Store(p.Number, j)
	return j
}

func (j *watchedJob) note(what, value string) {
	j.observe(observation{Type: what, Value: value, AtMs: time.Now().UnixMilli()})
}

func (j *watchedJob) observe(o observation) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.seen = append(j.seen, o)
	if len(j.seen) == j.plan.cancelAt {
		j.seen = append(j.seen, observation{Type: "cancel", AtMs: o.AtMs})
		go j.request(func(ctx context.Context) error { return work.Cancel(ctx, j.client, j.id, "test") })
	}
	switch n := j.nodes[o.Name]; {
	case o.Type == "listen" && n.Ms > 0:
		j.sendSignal(n.Name, n.Ms)
	case o.Type == "start" && n != nil && n.Reply != "":
		j.sendSignal(n.Reply, 0)
	case o.Type == "return":
		select {
		case j.returned <- struct{}{}:
		default:
		}
	}
}

func (j *watchedJob) sendSignal(name string, afterMs int) {
	if j.sent[name] {
		return
	}
	j.sent[name] = true
	time.AfterFunc(milliseconds(afterMs), func() {
		j.request(func(ctx context.Context) error { return work.Signal(ctx, j.client, j.id, name, true) })
	})
}

// request notes an error instead of failing, because the job may have finished meanwhile.
func (j *watchedJob) request(call func(context.Context) error) {
	if err := call(j.t.Context()); err != nil {
		j.note("rejected request", err.Error())
	}
}

func (j *watchedJob) silence() time.Duration {
	j.lock.Lock()
	defer j.lock.Unlock()
	for _, o := range slices.Backward(j.seen) {
		if o.Run != "" || o.Type == "submit" {
			return time.Since(time.UnixMilli(o.AtMs))
		}
	}
	return 0
}

// run submits the job, and returns when it has finished or is given up.
func (j *watchedJob) run() error {
	ctx, kind := j.t.Context(), lenientKind
	if j.plan.versioned {
		kind = strictKind
	}
	defer j.replays.watched.Delete(j.plan.Number)
	j.note("submit", "")
	_, err := work.Submit(ctx, j.client, kind, j.plan.handler, work.ID(j.id),
		work.Attempts(0), work.Backoff(milliseconds(50), milliseconds(200)), work.CleanupTimeout(time.Hour))
	if err != nil {
		return err
	}
	stops := make(map[uint64]bool)
	for !j.replays.overdue.Load() && !j.replays.stopped.Load() && j.silence() < longestSilence {
		select {
		case <-j.returned:
			time.Sleep(100 * time.Millisecond) // saves a second request in most cases
		case <-time.After(time.Second):
		}
		if j.record, err = j.client.GetProcess(ctx, j.id); err != nil {
			return err
		}
		j.noteStops(stops)
		switch {
		case j.record.Status.State.Terminal():
			return nil
		case len(stops) >= mostStops && j.replays.mode == modeNoDelays:
			j.abandon()
			return nil
		case len(stops) >= mostStops && !j.record.Runs.Lenient:
			j.note("lenient", "")
			j.update(registry.ProcessUpdate{Lenient: true, NotBefore: new(registry.Moment)})
		case (len(stops) > 0 || j.queuesAsSuspect()) && j.record.Runs.Parked == nil && j.silence() > longestBackoff:
			j.update(registry.ProcessUpdate{NotBefore: new(registry.Moment)})
		case j.record.Runs.Parked != nil && j.silence() > 2*time.Second:
			j.wake()
		}
	}
	j.abandon()
	return nil
}

// noteStops notes the attempts that have diverged or restarted too often, by their fencing tokens.
func (j *watchedJob) noteStops(stops map[uint64]bool) {
	for _, lease := range j.record.Runs.PastLeases {
		if !rules.ReplayFailure(lease.Code) || !j.plan.versioned || stops[lease.FencingToken] {
			continue
		}
		stops[lease.FencingToken] = true
		if lease.Code == rules.FailureReplayDiverged {
			j.note("stopped", lease.Message)
		} else {
			j.note("restarted too often", lease.Message) // a busy worker may cause that
		}
	}
}

// wake does now what the fallback of a provisional suspension would do later, and releases a job
// that may be stranded by a worker that confirms its suspensions without delay.
func (j *watchedJob) wake() {
	switch runs := j.record.Runs; {
	case runs.Parked.Provisional && *replayHandlers <= mostImpatientHandlers:
		j.note("early fallback wake", "")
		token := runs.PastLeases[len(runs.PastLeases)-1].FencingToken
		j.update(registry.ProcessUpdate{Suspension: &registry.SuspensionUpdate{FencingToken: token, Late: new(registry.LateCall)}})
	case !runs.Parked.Provisional && j.replays.mode == modeNoDelays:
		j.note("release by an operator", "")
		j.update(registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	}
}

func (j *watchedJob) update(change registry.ProcessUpdate) {
	j.request(func(ctx context.Context) error {
		_, err := j.client.UpdateProcess(ctx, j.id, change)
		return err
	})
}

// abandon keeps a job that is given up from occupying the workers.
func (j *watchedJob) abandon() {
	j.replays.watched.Delete(j.plan.Number)
	j.update(registry.ProcessUpdate{NotBefore: &registry.Moment{AfterMs: uint64(time.Hour.Milliseconds())}})
}

// history completes the observations with the journal, and with an attempt to continue a canceled job.
func (j *watchedJob) history() *history {
	h := newHistory(j.plan)
	h.language, h.mode, h.record = j.replays.language, j.replays.mode, j.record
	j.journal = j.events()
	for _, event := range j.journal {
		var entry struct {
			Name, Kind string
			DelayMs    uint64 `json:"delay_ms"`
			Error      struct{ Code, Message string }
		}
		_ = json.Unmarshal(event.Payload, &entry) // not every event is an entry
		if entry.Kind == "timer" {
			h.dueMs[path.Base(entry.Name)] = event.OccurredAtMs + entry.DelayMs
		}
		if entry.Kind == "fired" || entry.Kind == "received" {
			h.resolvedMs[path.Base(entry.Name)] = int64(event.OccurredAtMs)
		}
		if entry.Kind == "warning" && entry.Error.Code == rules.WarningReplayTimeout {
			j.note("stalled", entry.Error.Message)
		}
	}
	if j.record.Status.State == registry.StateCancelled {
		if _, err := j.client.ContinueProcess(j.t.Context(), j.id, registry.Continuation{}); err == nil {
			j.note("continued", "")
		}
	}
	j.lock.Lock()
	defer j.lock.Unlock()
	h.seen = slices.Clone(j.seen)
	return h
}

func (j *watchedJob) describeJournal() string {
	runs, _ := json.Marshal(j.record.Runs)
	text := fmt.Sprintf("the job is %s after %.3000s\n", j.record.Status.State, runs)
	for _, event := range j.journal {
		text += fmt.Sprintf("%s %.1500s\n", event.ReplayKey, strings.ReplaceAll(string(event.Payload), `"`, ""))
	}
	return text
}

// queuesAsSuspect reports whether the test has to release a job. In a large run, two kills in a row make
// dozens of suspects, and a worker runs one at a time. In a small one, they must finish without help.
func (j *watchedJob) queuesAsSuspect() bool {
	return j.record.Suspect && *replayHandlers > quickHandlers
}
