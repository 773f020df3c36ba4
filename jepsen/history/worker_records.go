package history

import (
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Plan is the input of a job of package work: what its handler does, in this order.
type Plan struct {
	Acts []Act `json:"acts,omitempty"`
	// Code is that with which the handler ends the job as failed, empty if it
	// completes it.
	Code string `json:"code,omitempty"`
	// Unseen is a job that no handler may get: it is put off for longer than any
	// run, or its time was over when it was submitted.
	Unseen bool `json:"unseen,omitempty"`
	// Release is the release whose schedule made the job, 0 for other jobs.
	Release int `json:"release,omitempty"`
	// Keyed identifies the submission, if it has a key.
	Keyed Keyed `json:"keyed,omitzero"`
}

// Act is one thing that a handler does.
type Act string

// The acts.
const (
	// Step has a side effect, and keeps the number of that.
	Step Act = "step"
	// Unkept is a step with a result that cannot be kept. It ends its job.
	Unkept Act = "unkept"
	// WaitFor waits for the next signal, Question for the answer to one, Sleep for
	// a time, and Children for two jobs that it submits. PutOff submits two that nobody
	// may do.
	WaitFor  Act = "wait for"
	Question Act = "question"
	Sleep    Act = "sleep"
	Children Act = "children"
	PutOff   Act = "put off"
	// LongSleep is a Sleep of seconds, so that a job which starts before a fill resumes during it.
	LongSleep Act = "long sleep"
	// Call fails with the code ProviderDown during an outage of the provider.
	Call Act = "call"
	// Retried is a step that fails, panics or snoozes a few times before it succeeds.
	Retried Act = "retried"
	// Fallback is a step that may fail for good, and a second step that runs if it has.
	Fallback Act = "fallback"
	// Loop runs a step of one name for several items, each in its own scope. Any may fail for good.
	Loop Act = "loop"
	// Timeout is a retried step and a timer under a durable timeout, which often fires.
	Timeout Act = "timeout"
	// SignalBranch is a retried step, while a branch waits for the next signal.
	SignalBranch Act = "signal branch"
	// Parallel runs steps in branches beside a timer, and Mapped in the items of a map. The result
	// of both is the order in which their calls have returned.
	Parallel Act = "parallel"
	Mapped   Act = "mapped"
	// DoCall is Call inside a step, so that the job's failure has a recorded cause.
	DoCall Act = "do call"
)

// TakesSignal reports whether the act takes one signal.
func (a Act) TakesSignal() bool { return a == WaitFor || a == SignalBranch }

// RecordsFailure reports whether the handler may proceed after a recorded failure in the act.
func (a Act) RecordsFailure() bool {
	return a == Fallback || a == Loop || a == Timeout || a == Question
}

// ProviderDown is the code by which bulks select the jobs that they continue.
const ProviderDown = "provider_down"

// Does tells whether an act of the plan is such a one.
func (p Plan) Does(i int, act Act) bool { return i < len(p.Acts) && p.Acts[i] == act }

// ChildrenOf are the jobs that an act of a job submits.
func ChildrenOf(job string, act int) []string {
	return []string{fmt.Sprintf("%s.%d.a", job, act), fmt.Sprintf("%s.%d.b", job, act)}
}

// Attempt is one call of a handler by a worker of package work.
type Attempt struct {
	Job    string `json:"job"`
	Worker string `json:"worker"`
	// Token is the fencing token of its lease, Number how often the job was handed out in its Life.
	Token  uint64 `json:"token"`
	Number uint64 `json:"number"`
	Life   uint64 `json:"life"`
	// Keyed is from the input that the handler got.
	Keyed Keyed `json:"keyed,omitzero"`
	// BeganNs is when the handler began, HeldNs the last time at which it knew that
	// it held the lease, and ReturnNs when it returned.
	BeganNs  int64 `json:"began_ns"`
	HeldNs   int64 `json:"held_ns"`
	ReturnNs int64 `json:"return_ns"`
	// Effects are the side effects that it began, Got the results of the first acts.
	Effects []Effect `json:"effects,omitempty"`
	Got     []string `json:"got,omitempty"`
	// Runs are the functions of named steps that it started, in order. Outcomes are what its named
	// steps and waits returned, whether they ran or were replayed.
	Runs     []StepRun     `json:"runs,omitempty"`
	Outcomes []StepOutcome `json:"outcomes,omitempty"`
	// Return says how the handler returned, and is empty if it was killed. Code is that
	// of its error. The next attempt may begin after AfterMs, where it said so.
	Return  Return `json:"return,omitempty"`
	Code    string `json:"code,omitempty"`
	AfterMs int64  `json:"after_ms,omitempty"`
	// Rejected is set if the state had no room for one of its writes, and NoRoom if the handler got
	// that error.
	Rejected *Rejection `json:"rejected,omitempty"`
	NoRoom   bool       `json:"no_room,omitempty"`
}

// Hold is a lease that a worker kept with a handle of package client.
type Hold struct {
	Process string `json:"process"`
	Worker  string `json:"worker"`
	Token   uint64 `json:"token"`
	// BeganNs is when the worker had the handle, HeldNs the last time at which the handle
	// trusted the lease, and LookedNs the last time at which the worker asked the handle.
	BeganNs  int64 `json:"began_ns"`
	HeldNs   int64 `json:"held_ns"`
	LookedNs int64 `json:"looked_ns"`
	// Renewals is how many renewals had been answered by HeldNs.
	Renewals int64 `json:"renewals,omitempty"`
	// Use is empty for a lease that is kept until it expires.
	Use Use `json:"use,omitempty"`
	// Read is the counter as the holder read it. Wrote is the counter after the holder's increment,
	// or 0 if none was acknowledged.
	Read  uint64 `json:"read,omitempty"`
	Wrote uint64 `json:"wrote,omitempty"`
	// Slots is the call's number of slots, or 0 for a lock. Slot is the one that the handle reports.
	Slots uint32 `json:"slots,omitempty"`
	Slot  int    `json:"slot,omitempty"`
	// MissingNs is the start of a read that did not find the lock, before the worker took it.
	MissingNs int64 `json:"missing_ns,omitempty"`
}

// Use is the role of a handle in the locks workload.
type Use string

// The uses.
const (
	// Locked is a handle from client.Lock.
	Locked Use = "locked"
	// Mixed is one for [MixedName], and Polled one of the poller, which does not queue.
	Mixed  Use = "mixed"
	Polled Use = "polled"
	// Shared is a handle whose lease was released through another handle.
	Shared Use = "shared"
	// AfterFailedRelease is a handle that its owner claimed after a release had failed.
	AfterFailedRelease Use = "after failed release"
	// Rival is a handle of another owner, which claimed the lease of one of the last two.
	Rival Use = "rival"
)

// Effect is a side effect of a job. It is counted outside of the cluster: there the
// id of the job and the act make its key.
type Effect struct {
	Act int `json:"act"`
	// Value is the number of the question, or else one that no other effect has.
	Value string `json:"value"`
	// Succeeded is set for a [Step], whose function cannot fail after its effect.
	Succeeded bool `json:"succeeded,omitempty"`
}

// StepRun is one run of the function of a named step, counted outside of the cluster.
type StepRun struct {
	// Step is the path of the step, and Key its idempotency key.
	Step string `json:"step"`
	Key  string `json:"key"`
	// ID is unique. The function puts it into its result, or into the message of its error.
	ID string `json:"id"`
	// Code is that of the error which the function will return, or empty.
	Code string `json:"code,omitempty"`
	// Succeeded means that the function has returned a result.
	Succeeded bool `json:"succeeded,omitempty"`
}

// StepOutcome is the result or final failure that a handler got from a named step or wait.
type StepOutcome struct {
	Step string `json:"step"`
	// Run is the ID of the run that produced it, and is empty for a wait.
	Run   string `json:"run,omitempty"`
	Value string `json:"value,omitempty"`
	// Code is empty unless the step has failed.
	Code string `json:"code,omitempty"`
}

// StepResult is the value that the function of a named step returns.
type StepResult struct {
	Run string `json:"run"`
}

// Return is how a handler returned.
type Return string

// The ways in which a handler returns.
const (
	Completed Return = "completed"
	// Failed counts as a failure, after which the job is tried again; Final ends it.
	Failed Return = "failed"
	Final  Return = "final"
	// Waiting and Snoozed put the job off. Stopped is a handler whose worker stops.
	Waiting Return = "waiting"
	Snoozed Return = "snoozed"
	Stopped Return = "stopped"
)

// Click is an answer that somebody outside gave to a question of a job.
type Click struct {
	Job string `json:"job"`
	// Value begins with the number of the question.
	Value   string  `json:"value"`
	Outcome Outcome `json:"outcome"`
}

// Tick is how often the schedule of the workers has a time.
const Tick = time.Second

// Pause is a pause of the schedule, on the clock of the cluster. It ended between SureToMs and
// MaybeToMs.
type Pause struct {
	FromMs    int64 `json:"from_ms"`
	SureToMs  int64 `json:"sure_to_ms"`
	MaybeToMs int64 `json:"maybe_to_ms"`
	// Lost marks a pause that was gone though nobody had ended it. Its times are not known.
	Lost bool `json:"lost,omitempty"`
}

// Life is that of a worker, from before it began to when it had ended. StopNs is
// when it was told to.
type Life struct {
	Worker  string `json:"worker"`
	BeganNs int64  `json:"began_ns"`
	StopNs  int64  `json:"stop_ns"`
	EndNs   int64  `json:"end_ns"`
	// Release numbers the version of its program.
	Release int `json:"release,omitempty"`
	// Lost is a worker that was killed, or stood still for a while.
	Lost bool `json:"lost,omitempty"`
	// PausedNs is when it was told to stand still, ResumedNs when to go on; 0 without a pause.
	PausedNs  int64 `json:"paused_ns,omitempty"`
	ResumedNs int64 `json:"resumed_ns,omitempty"`
	// Error says how it ended, if that was not as it was told to.
	Error string `json:"error,omitempty"`
}

// Job is a job of such workers as it was in the end.
type Job struct {
	ID string `json:"id"`
	// TimeMs is the time of the schedule that the job was to come of, 0 if it was
	// submitted by hand.
	TimeMs int64 `json:"time_ms,omitempty"`
	// Record is nil if the cluster does not know the job. Events are its log.
	Record *registry.ProcessRecord `json:"record,omitempty"`
	Events []registry.ProcessEvent `json:"events,omitempty"`
}

// Work is what is known of workers of package work. Their calls are not in the
// history.
type Work struct {
	Attempts []Attempt
	Holds    []Hold
	Waits    []Wait
	Clicks   []Click
	Pauses   []Pause
	Lives    []Life
	Jobs     []Job
	Bulks    []registry.BulkRecord
	Fills    []Fill
	Forest   *Forest
	// LimitWrites are from the callers beside the workers.
	LimitWrites []LimitWrite
	// Trees and TreeAttempts are separate from Jobs and Attempts, because trees are pruned.
	Trees        []Tree
	TreeAttempts []TreeAttempt
	// Submissions are those with keys, in order. Their jobs are among Jobs and Attempts.
	Submissions []Submission
	// Metering has jobs of its own, which are not among Jobs and Attempts.
	Metering Metering
	// Failures is all that the failures workload records, apart from Fills.
	Failures Failures
}

// Attempt notes an attempt that is over.
func (r *Recorder) Attempt(a Attempt) { r.work(line{Type: typeAttempt, Client: a.Worker, Attempt: &a}) }

// Hold notes a lease that its worker holds no more.
func (r *Recorder) Hold(h Hold) { r.work(line{Type: typeHold, Client: h.Worker, Hold: &h}) }

// Click notes an answer.
func (r *Recorder) Click(c Click) { r.work(line{Type: typeClick, Click: &c}) }

// Pause notes a pause that is over.
func (r *Recorder) Pause(p Pause) { r.work(line{Type: typePause, Pause: &p}) }

// Life notes the life of a worker that is over.
func (r *Recorder) Life(l Life) { r.work(line{Type: typeLife, Client: l.Worker, Life: &l}) }

// Job notes how a job was in the end.
func (r *Recorder) Job(j Job) { r.work(line{Type: typeJob, Job: &j}) }

// Bulk notes how a bulk was in the end.
func (r *Recorder) Bulk(b registry.BulkRecord) { r.work(line{Type: typeBulk, Bulk: &b}) }

func (r *Recorder) work(l line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l.AtNs = r.NowNs()
	r.write(l, r.history.Work.add(&l))
}

// add adds what a line tells of workers.
func (w *Work) add(l *line) error {
	switch {
	case l.Type == typeAttempt && l.Attempt != nil:
		w.Attempts = append(w.Attempts, *l.Attempt)
	case l.Type == typeHold && l.Hold != nil:
		w.Holds = append(w.Holds, *l.Hold)
	case l.Type == typeWait && l.Wait != nil:
		w.Waits = append(w.Waits, *l.Wait)
	case l.Type == typeClick && l.Click != nil:
		w.Clicks = append(w.Clicks, *l.Click)
	case l.Type == typePause && l.Pause != nil:
		w.Pauses = append(w.Pauses, *l.Pause)
	case l.Type == typeLife && l.Life != nil:
		w.Lives = append(w.Lives, *l.Life)
	case l.Type == typeJob && l.Job != nil:
		w.Jobs = append(w.Jobs, *l.Job)
	case l.Type == typeBulk && l.Bulk != nil:
		w.Bulks = append(w.Bulks, *l.Bulk)
	case l.Type == typeFill && l.Fill != nil:
		w.Fills = append(w.Fills, *l.Fill)
	case l.Type == typeForest && l.Forest != nil:
		w.Forest = l.Forest
	case l.Type == typeLimit && l.Limit != nil:
		w.LimitWrites = append(w.LimitWrites, *l.Limit)
	case l.Type == typeTree && l.Tree != nil:
		w.Trees = append(w.Trees, *l.Tree)
	case l.Type == typeTreeAttempt && l.TreeAttempt != nil:
		w.TreeAttempts = append(w.TreeAttempts, *l.TreeAttempt)
	case l.Type == typeSubmission && l.Submission != nil:
		w.Submissions = append(w.Submissions, *l.Submission)
	case l.Type == typeMetering && l.Metering != nil:
		w.Metering.add(l.Metering)
	case l.Type == typeFailures && l.Failures != nil:
		w.Failures = *l.Failures
	default:
		return fmt.Errorf("line of type %q has no payload", l.Type)
	}
	return nil
}
