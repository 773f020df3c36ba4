package history

import (
	"fmt"
	"strings"
)

// SDK is what the workloads sdk, bank, conversations and workflows have recorded.
type SDK struct {
	// Plans are those of the jobs that clients were told to submit.
	Plans []SDKPlan
	// Reports are in the order in which each process made them. Those of different processes are
	// ordered only by their fencing tokens.
	Reports []Report
	// Stored is nil if the run did not get as far as reading it.
	Stored *Stored
}

// SDKPlan is the input of a job of the sdk workload.
type SDKPlan struct {
	// Name is unique in the run, and is the job's label [NameLabel].
	Name string   `json:"name"`
	Kind string   `json:"kind"`
	Acts []SDKAct `json:"acts"`
	// Repeats makes the client choose the IDs of its submission, signals and answers, and send each
	// twice. Otherwise the SDK generates them.
	Repeats     bool `json:"repeats"`
	LargeInput  bool `json:"large_input"`
	LargeResult bool `json:"large_result"`
	// Budget gives the job a budget that it cannot exhaust.
	Budget bool `json:"budget"`
}

// NameLabel is the label that holds the name of a job's plan.
const NameLabel = "plan"

// Message returns the signal or answer that the client sends for an act.
func (p SDKPlan) Message(act int) string { return fmt.Sprint(p.Name, "#", act) }

// SDKAct is one thing that a handler does. Its call is named after its index in the plan.
type SDKAct struct {
	Type     SDKActType `json:"type"`
	Children []SDKPlan  `json:"children,omitempty"`
	// Limited gives a step the [SlotKey] and an estimate. Each execution reports [SDKUsage], which is less.
	Limited bool `json:"limited"`
}

// SDKUsage is how much of [Unit] an execution of a limited step uses.
const SDKUsage = 7

// SDKActType says what an act does.
type SDKActType string

// The types of acts. The first four are steps, whose executions sometimes fail.
const (
	ActStep SDKActType = "step"
	// ActStream writes [StreamText] to the job's stream.
	ActStream SDKActType = "stream"
	// ActLarge returns a large value.
	ActLarge SDKActType = "large"
	// ActOnce runs at most once. The handler ignores its outcome.
	ActOnce     SDKActType = "once"
	ActTimer    SDKActType = "timer"
	ActSignal   SDKActType = "signal"
	ActQuestion SDKActType = "question"
	// ActChildren spawns jobs with the payload of their parent's input, and waits for all of them.
	ActChildren SDKActType = "children"
	// ActFail fails the first attempt.
	ActFail SDKActType = "fail"
)

// StreamText returns what one execution of an [ActStream] writes, in several pieces.
func StreamText(execution string) string {
	var text strings.Builder
	for piece := range 8 {
		fmt.Fprintf(&text, "%s:%d ", execution, piece)
	}
	return text.String()
}

// Heading returns what a handler writes to its stream before an act, outside of steps.
func Heading(act int) string { return fmt.Sprintf("<%d> ", act) }

// Report is something that a client, a worker or a gateway has observed.
type Report struct {
	Type    ReportType `json:"type"`
	Process string     `json:"process"`
	// AtNs is when the harness read it.
	AtNs int64 `json:"at_ns"`
	// Name is that of the job's plan or of a transaction, and Job its ID.
	Name string `json:"name,omitempty"`
	Job  string `json:"job,omitempty"`
	// Token is the fencing token of the attempt.
	Token uint64 `json:"token,omitempty"`
	// Call is the index of an act, followed by "/" and an index for a child. It is empty for the job.
	Call  string `json:"call,omitempty"`
	Value Digest `json:"value,omitempty"`
	// Key is a step's idempotency key.
	Key   string `json:"key,omitempty"`
	Chunk *Chunk `json:"chunk,omitempty"`
	Error string `json:"error,omitempty"`
	// Hold is set in a [ReportHeld] that has no Error.
	Hold SDKHold `json:"hold,omitzero"`
	// In the conversations workload, Name is a key. Continues counts a job's earlier generations, and
	// Retries the requests of a sender that had no definite response.
	Message   Message `json:"message,omitzero"`
	Continues int     `json:"continues,omitempty"`
	Retries   int     `json:"retries,omitempty"`
	// In the workflows workload, Kind is that of the call, such as "sql", and NowMs the workflow's time.
	Kind  string `json:"kind,omitempty"`
	NowMs uint64 `json:"now_ms,omitempty"`
	// StartToken is that of the attempt which started this run of the workflow's function.
	StartToken uint64 `json:"start_token,omitempty"`
}

// Language returns the language of the process that made the report.
func (r Report) Language() string {
	language, _, _ := strings.Cut(r.Process, "-")
	return language
}

// SDKLockPrefix begins the names of the locks for which the workers of the sdk workload contend.
const SDKLockPrefix = "locks/"

// SDKHold is a period in which a worker trusted a lock. Its times are Unix milliseconds.
type SDKHold struct {
	Lock  string `json:"lock"`
	Token uint64 `json:"token"`
	// BeganMs is read after the grant, and CheckedMs before a check that passed. So a pause can hide
	// an overlap, but cannot create one.
	BeganMs   int64 `json:"began_ms"`
	CheckedMs int64 `json:"checked_ms"`
}

// ReportType says what a report is about.
type ReportType string

// The types of reports.
const (
	// ReportReady means that a process has loaded its SDK.
	ReportReady ReportType = "ready"
	// ReportSubmitted is an acknowledged submission, with the payload of its input.
	ReportSubmitted ReportType = "submitted"
	// ReportBegan is the start of a handler, with the payload of its input.
	ReportBegan ReportType = "began"
	// ReportExecuted is the start of a step's function, with the ID of that execution.
	ReportExecuted ReportType = "executed"
	// ReportReturned is the value that a step's function or a handler is about to return.
	ReportReturned ReportType = "returned"
	// ReportReceived is the value that a call has given to a handler.
	ReportReceived ReportType = "received"
	// ReportChunk is a chunk that the job's client has read from its stream.
	ReportChunk ReportType = "chunk"
	// ReportResult is a client's last report on a job: its result, or the error of any call.
	ReportResult ReportType = "result"
	// ReportLateWrite is a write that a gateway delivers after a later attempt has begun. Its Call
	// names the call of the job API.
	ReportLateWrite ReportType = "late_write"
	// ReportHeld is a check of a lock that has passed, or any Error of a lock other than its loss.
	ReportHeld ReportType = "held"
	// ReportCommitted is a transaction of the bank whose commit was acknowledged.
	ReportCommitted ReportType = "committed"
	// ReportAborted is any other one. It may have committed if there is an Error.
	ReportAborted ReportType = "aborted"
	// ReportSent is a message that was acknowledged, unless there is an Error.
	ReportSent ReportType = "sent"
	// ReportRepeated is the same for a message that was sent before.
	ReportRepeated ReportType = "repeated"
	// ReportRepeatedLate is the repeat of a SignalJob whose message an earlier generation has read.
	ReportRepeatedLate ReportType = "repeated_late"
)

// Digest stands for a value. A small value is an ID that is unique in the run, and its own digest.
// A large one is such an ID with random padding, and its digest adds its length and hash to the ID.
type Digest string

// ID returns the ID with which the value begins.
func (d Digest) ID() string {
	id, _, _ := strings.Cut(string(d), " ")
	return id
}

// Large reports whether the value has padding.
func (d Digest) Large() bool { return d.ID() != string(d) }

// Chunk is a piece of an output stream.
type Chunk struct {
	Source string `json:"source"`
	Text   string `json:"text"`
	Reset  bool   `json:"reset,omitempty"`
	Gap    bool   `json:"gap,omitempty"`
}

// Stored is what the cluster and the archive hold after the last worker has stopped.
type Stored struct {
	Jobs     []Job         `json:"jobs"`
	Archived []ArchivedJob `json:"archived"`
	// Backlog counts the finishes that the archivers have not confirmed in time.
	Backlog uint64 `json:"backlog,omitempty"`
	// Permits counts the steps that have a permit or wait for one.
	Permits uint64 `json:"permits,omitempty"`
	// LockLanguages are the languages whose workers contended for locks.
	LockLanguages []string `json:"lock_languages,omitempty"`
	// Bank is the only field that the bank workload sets.
	Bank *Bank `json:"bank,omitempty"`
	// Conversations is the only field that the conversations workload sets.
	Conversations *Conversations `json:"conversations,omitempty"`
	// Workflows and Permits are the fields that the workflows workload sets.
	Workflows *Workflows `json:"workflows,omitempty"`
}

// ArchivedJob is a row of the archive's table of jobs.
type ArchivedJob struct {
	ID         string `json:"id"`
	Generation uint64 `json:"generation"`
	State      string `json:"state"`
	Result     string `json:"result"`
	// Events are its rows in the tables of steps and events, by sequence.
	Events []ArchivedEvent `json:"events,omitempty"`
}

// ArchivedEvent is an event of an archived job. Value is the JSON of a step's value or of a payload.
type ArchivedEvent struct {
	Sequence uint64 `json:"sequence"`
	Value    string `json:"value,omitempty"`
}

// Plan records the plan of a job that is about to be submitted.
func (r *Recorder) Plan(p SDKPlan) { r.sdk(line{Type: typePlan, Plan: &p}) }

// Report records a report, and sets its time.
func (r *Recorder) Report(report Report) {
	report.AtNs = r.NowNs()
	r.sdk(line{Type: typeReport, Report: &report})
}

// Stored records the final contents of the cluster and the archive.
func (r *Recorder) Stored(s Stored) { r.sdk(line{Type: typeStored, Stored: &s}) }

func (r *Recorder) sdk(l line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l.AtNs = r.NowNs()
	r.write(l, r.history.SDK.add(&l))
}

func (s *SDK) add(l *line) error {
	switch {
	case l.Type == typePlan && l.Plan != nil:
		s.Plans = append(s.Plans, *l.Plan)
	case l.Type == typeReport && l.Report != nil:
		s.Reports = append(s.Reports, *l.Report)
	case l.Type == typeStored && l.Stored != nil:
		s.Stored = l.Stored
	default:
		return fmt.Errorf("line of type %q has no payload", l.Type)
	}
	return nil
}
