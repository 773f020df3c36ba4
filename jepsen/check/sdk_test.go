//go:build slow

package check

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// sdkStory is a correct history of the sdk workload, for a test to spoil.
//
// The attempt with token 1 records a large step, and is cut off while step 1 writes to the stream.
// That with token 2 runs step 1 again, gets a signal, an answer and a child's result, and completes.
type sdkStory struct{ *history.SDK }

func newSDKStory() sdkStory {
	child := history.SDKPlan{Name: "child"}
	s := sdkStory{&history.SDK{Stored: new(history.Stored), Plans: []history.SDKPlan{{Name: "root", LargeResult: true, Acts: []history.SDKAct{
		{Type: history.ActLarge}, {Type: history.ActStream}, {Type: history.ActSignal}, {Type: history.ActQuestion},
		{Type: history.ActChildren, Children: []history.SDKPlan{child}},
	}}}}}
	report := func(typ history.ReportType, name string, token uint64, call string, value history.Digest) {
		s.Reports = append(s.Reports, history.Report{Type: typ, Name: name, Job: name + "-id", Token: token, Call: call, Value: value, Key: "key " + call})
	}
	chunk := func(source, text string, reset bool) {
		s.Reports = append(s.Reports, history.Report{Type: history.ReportChunk, Name: "root", Job: "root-id", Chunk: &history.Chunk{Source: source, Text: text, Reset: reset}})
	}
	const input = "root 9 input"
	report(history.ReportSubmitted, "root", 0, "", input)
	report(history.ReportBegan, "root", 1, "", input)
	report(history.ReportExecuted, "root", 1, "0", "1.0")
	report(history.ReportReturned, "root", 1, "0", "1.0 9 step")
	report(history.ReportReceived, "root", 1, "0", "1.0 9 step")
	report(history.ReportExecuted, "root", 1, "1", "1.1")
	report(history.ReportReturned, "root", 1, "1", "1.1")
	chunk("/0", "<0> ", false)
	chunk("/1", "<1> ", false)
	chunk("1", "1.1:0 1.1:1 ", false)
	report(history.ReportBegan, "root", 2, "", input)
	report(history.ReportReceived, "root", 2, "0", "1.0 9 step")
	report(history.ReportExecuted, "root", 2, "1", "2.0")
	report(history.ReportReturned, "root", 2, "1", "2.0")
	report(history.ReportReceived, "root", 2, "1", "2.0")
	chunk("/1", "<1> ", true)
	chunk("1", history.StreamText("2.0"), true)
	chunk("/2", "<2> <3> <4> ", false)
	report(history.ReportReceived, "root", 2, "2", "root#2")
	report(history.ReportReceived, "root", 2, "3", "root#3")
	report(history.ReportBegan, "child", 3, "", input)
	report(history.ReportReturned, "child", 3, "", "3.0")
	report(history.ReportReceived, "root", 2, "4/0", "3.0")
	report(history.ReportReturned, "root", 2, "", "2.1 9 result")
	report(history.ReportResult, "root", 0, "", "2.1 9 result")
	s.store("root", "root-id", `"2.0"`, `"root#2"`, `"root#3"`)
	s.store("child", "child-id")
	return s
}

// store adds a completed job to the cluster and the archive, with one event for each value.
func (s sdkStory) store(name, id string, values ...string) {
	record := &registry.ProcessRecord{Life: 7, Status: registry.ProcessStatus{State: registry.StateCompleted, AwaitOutput: &registry.ProcessAwaitOutput{Value: registry.JSON(`"result"`)}}}
	record.Policy.Labels = []registry.Label{{Key: history.NameLabel, Value: name}}
	job, row := history.Job{ID: id, Record: record}, history.ArchivedJob{ID: id, Generation: 7, State: "completed", Result: `"result"`}
	for i, value := range values {
		job.Events = append(job.Events, registry.ProcessEvent{Sequence: uint64(i + 1), EventType: "work.step"})
		row.Events = append(row.Events, history.ArchivedEvent{Sequence: uint64(i + 1), Value: value})
	}
	job.Events = append(job.Events, registry.ProcessEvent{Sequence: uint64(len(values) + 1), EventType: registry.EventCompleted})
	s.Stored.Jobs, s.Stored.Archived = append(s.Stored.Jobs, job), append(s.Stored.Archived, row)
}

// last returns the root's last report of a type about a call.
func (s sdkStory) last(typ history.ReportType, call string) *history.Report {
	for i, r := range slices.Backward(s.Reports) {
		if r.Type == typ && r.Name == "root" && r.Call == call {
			return &s.Reports[i]
		}
	}
	panic("the story has no such report")
}

// chunk returns the last chunk of a source.
func (s sdkStory) chunk(source string) *history.Chunk {
	for _, r := range slices.Backward(s.Reports) {
		if r.Chunk != nil && r.Chunk.Source == source {
			return r.Chunk
		}
	}
	panic("the story has no such chunk")
}

// add adds a report about the root.
func (s sdkStory) add(r history.Report) {
	r.Name, r.Job, r.Key = "root", "root-id", "key "+r.Call
	s.Reports = append(s.Reports, r)
}

func (s sdkStory) failAttempt(code string) {
	s.Stored.Jobs[0].Record.Runs.PastLeases = []registry.PastLease{{Code: code}}
}

// sdkCase spoils the story in one way. want is empty if that breaks no guarantee.
type sdkCase struct {
	name  string
	want  Sentence
	spoil func(sdkStory)
}

// testSDKChecker runs a checker through Judge, on the correct story and on each case.
func testSDKChecker(t *testing.T, checker string, cases []sdkCase) {
	for _, c := range append(cases, sdkCase{"correct", "", func(sdkStory) {}}) {
		t.Run(c.name, func(t *testing.T) {
			story := newSDKStory()
			c.spoil(story)
			verdicts := Judge(&history.History{SDK: *story.SDK}, Options{})
			found := verdicts[slices.IndexFunc(verdicts, func(v Verdict) bool { return v.Checker == checker })].Violations
			if c.want != "" && len(found) == 0 || slices.ContainsFunc(found, func(v Violation) bool { return v.Sentence != c.want }) {
				t.Errorf("found %v, want %q", found, c.want)
			}
		})
	}
}

func TestCheckSDKJobs(t *testing.T) {
	unfinished := func(s sdkStory) { s.Reports = s.Reports[:len(s.Reports)-1] }
	testSDKChecker(t, "sdk jobs", []sdkCase{
		{"a repeat returns another job", SubmittedOnce, func(s sdkStory) {
			s.Reports = append(s.Reports, history.Report{Type: history.ReportSubmitted, Name: "root", Job: "other"})
		}},
		{"a second job that never ran", SubmittedOnce, func(s sdkStory) { s.store("root", "other") }},
		{"an acknowledged job is lost", SubmittedOnce, func(s sdkStory) { s.Stored.Jobs = s.Stored.Jobs[1:] }},
		{"a job never finishes", SubmittedOnce, unfinished},
		{"a call fails", SubmittedOnce, func(s sdkStory) { s.last(history.ReportResult, "").Error = "NotFound" }},
		{"an invented result", SubmittedOnce, func(s sdkStory) { s.last(history.ReportResult, "").Value = "9.9" }},
		{"a result of an unfinished job", SubmittedOnce, func(s sdkStory) { s.Stored.Jobs[0].Record.Status.State = registry.StateRunning }},
		{"a superseded attempt finishes", SupersededIsFenced, func(s sdkStory) { s.add(history.Report{Type: history.ReportBegan, Token: 4}) }},
		{"a run that was cut short", "", func(s sdkStory) {
			unfinished(s)
			s.Stored = nil
		}},
	})
}

func TestCheckSDKSteps(t *testing.T) {
	rerun := func(s sdkStory) {
		s.add(history.Report{Type: history.ReportExecuted, Token: 2, Call: "0", Value: "2.9"})
	}
	testSDKChecker(t, "sdk steps", []sdkCase{
		{"a later attempt reruns a recorded step", StepsAreKept, rerun},
		{"the same attempt reruns a recorded step", StepsAreKept, func(s sdkStory) {
			s.add(history.Report{Type: history.ReportExecuted, Token: 2, Call: "1", Value: "2.9"})
		}},
		{"a replay gets another value", StepsAreKept, func(s sdkStory) { s.last(history.ReportReceived, "0").Value = "1.1" }},
		{"an invented value", StepsAreKept, func(s sdkStory) { s.last(history.ReportReceived, "1").Value = "9.9" }},
		{"a replay diverges", StepsAreKept, func(s sdkStory) { s.failAttempt("replay_diverged") }},
		{"a late write is recorded", SupersededIsFenced, func(s sdkStory) {
			s.Reports = append(s.Reports, history.Report{Type: history.ReportLateWrite, Job: "root-id", Token: 1, Call: "AdvanceJobs"})
			s.last(history.ReportReceived, "1").Value = "1.1"
		}},
		{"a key changes", KeysAreStable, func(s sdkStory) { s.last(history.ReportExecuted, "1").Key = "other" }},
		{"a key is shared", KeysAreStable, func(s sdkStory) { s.last(history.ReportExecuted, "0").Key = "key 1" }},
		{"a superseded attempt keeps running", "", func(s sdkStory) {
			s.add(history.Report{Type: history.ReportExecuted, Token: 1, Call: "1", Value: "1.2"})
		}},
	})
}

func TestCheckSDKMessages(t *testing.T) {
	testSDKChecker(t, "sdk messages", []sdkCase{
		{"an earlier signal arrives again", SignalsArrive, func(s sdkStory) { s.last(history.ReportReceived, "2").Value = "root#1" }},
		{"the answer to another question", AnswersArrive, func(s sdkStory) { s.last(history.ReportReceived, "3").Value = "root#1" }},
		{"two children", ChildrenArrive, func(s sdkStory) { s.store("child", "other") }},
		{"the result of another job", ChildrenArrive, func(s sdkStory) { s.last(history.ReportReceived, "4/0").Value = "2.0" }},
	})
}

func TestCheckSDKStreams(t *testing.T) {
	read := func(s sdkStory, chunk history.Chunk) { s.add(history.Report{Type: history.ReportChunk, Chunk: &chunk}) }
	testSDKChecker(t, "sdk streams", []sdkCase{
		{"a gap", ReadersGetAllText, func(s sdkStory) { s.chunk("/0").Gap = true }},
		{"no reset", ReadersGetAllText, func(s sdkStory) { s.chunk("1").Reset = false }},
		{"a repeat", ReadersGetAllText, func(s sdkStory) { s.chunk("1").Text += "2.0:7 " }},
		{"a piece is lost", ReadersGetAllText, func(s sdkStory) { s.chunk("1").Text = "2.0:0 2.0:2 " }},
		{"the end is lost", ReadersGetAllText, func(s sdkStory) { s.chunk("1").Text = "2.0:0 " }},
		{"text between steps is repeated", ReadersGetAllText, func(s sdkStory) { s.chunk("/1").Reset = false }},
		{"a recorded step's text is withdrawn", ReadersGetAllText, func(s sdkStory) { read(s, history.Chunk{Source: "1", Reset: true}) }},
		{"text that is wrong until a reset", ReadersGetAllText, func(s sdkStory) { s.Reports[9].Chunk.Text = "1.1:0 1.1:0 " }},
		{"text of a superseded attempt", SupersededIsFenced, func(s sdkStory) { read(s, history.Chunk{Source: "1", Text: "1.1:2 "}) }},
	})
}

func TestCheckSDKValues(t *testing.T) {
	testSDKChecker(t, "sdk values", []sdkCase{
		{"a changed input", ValuesAreWhole, func(s sdkStory) { s.last(history.ReportBegan, "").Value = "root 9 other" }},
		{"a truncated step", ValuesAreWhole, func(s sdkStory) { s.last(history.ReportReceived, "0").Value = "1.0 8 step" }},
		{"a step's placeholder", ValuesAreWhole, func(s sdkStory) { s.last(history.ReportReceived, "0").Value = "(a 99 hash" }},
		{"a changed result", ValuesAreWhole, func(s sdkStory) { s.last(history.ReportResult, "").Value = "2.1 9 other" }},
		{"a lost value", ValuesAreWhole, func(s sdkStory) { s.failAttempt("value_lost") }},
	})
}

func TestCheckSDKArchive(t *testing.T) {
	root := func(s sdkStory) *history.ArchivedJob { return &s.Stored.Archived[0] }
	testSDKChecker(t, "sdk archive", []sdkCase{
		{"a job is missing", ArchiveIsExact, func(s sdkStory) { s.Stored.Archived = s.Stored.Archived[:1] }},
		{"a job has two rows", ArchiveIsExact, func(s sdkStory) { s.Stored.Archived = append(s.Stored.Archived, *root(s)) }},
		{"an unfinished job", ArchiveIsExact, func(s sdkStory) { s.Stored.Jobs[1].Record.Status.State = registry.StateRunning }},
		{"another state", ArchiveIsExact, func(s sdkStory) { root(s).State = "failed" }},
		{"another result", ArchiveIsExact, func(s sdkStory) { root(s).Result = "null" }},
		{"an event is missing", ArchiveIsExact, func(s sdkStory) { s.Stored.Jobs[0].Events[3].EventType = "work.progress" }},
		{"an event has two rows", ArchiveIsExact, func(s sdkStory) { root(s).Events = append(root(s).Events, root(s).Events[2]) }},
		{"another value", ArchiveIsExact, func(s sdkStory) { root(s).Events[0].Value = `"1.1"` }},
		{"a backlog stays", ArchiveIsExact, func(s sdkStory) { s.Stored.Backlog = 1 }},
	})
}

func TestCheckSDKPermits(t *testing.T) {
	// charge makes step 1, which has two executions, a limited one.
	charge := func(s sdkStory, units uint64) {
		s.Plans[0].Acts[1].Limited = true
		s.Stored.Jobs[0].Record.Runs.Usage = &registry.Usage{Own: []registry.Amount{{Unit: history.Unit, Value: units}}}
	}
	testSDKChecker(t, "sdk permits", []sdkCase{
		{"both executions are charged", "", func(s sdkStory) { charge(s, 2*history.SDKUsage) }},
		{"the execution that was cut off is free", UsageIsCharged, func(s sdkStory) { charge(s, history.SDKUsage) }},
		{"the budget is lost", UsageIsCharged, func(s sdkStory) { s.Plans[0].Budget = true }},
		{"a permit is left", NoPermitLeaks, func(s sdkStory) { s.Stored.Permits = 1 }},
		{"a reservation is left", NoPermitLeaks, func(s sdkStory) {
			s.Stored.Jobs[0].Record.Budgets = []registry.BudgetStatus{{Reserved: []registry.Amount{{Unit: history.Unit, Value: 1}}}}
		}},
		{"an at-most-once step runs once", "", func(s sdkStory) { s.Plans[0].Acts[0].Type = history.ActOnce }},
		{"an at-most-once step runs twice", OnceRunsOnce, func(s sdkStory) { s.Plans[0].Acts[1].Type = history.ActOnce }},
	})
}

func TestCheckSDKLocks(t *testing.T) {
	held := func(process, lock string, token uint64, beganMs, checkedMs int64) history.Report {
		hold := history.SDKHold{Lock: lock, Token: token, BeganMs: beganMs, CheckedMs: checkedMs}
		return history.Report{Type: history.ReportHeld, Process: process, Hold: hold}
	}
	const python, typescript = "python-worker1.0", "typescript-worker1.0"
	// after adds reports to those of a Python worker that trusted lock a from 100 to 200 ms.
	after := func(reports ...history.Report) func(sdkStory) {
		return func(s sdkStory) {
			s.Stored.LockLanguages = []string{"python", "typescript"}
			s.Reports = append(s.Reports, held(python, "a", 5, 100, 100), held(python, "a", 5, 100, 200))
			s.Reports = append(s.Reports, reports...)
		}
	}
	successor := held(typescript, "a", 6, 200, 300)
	testSDKChecker(t, "sdk locks", []sdkCase{
		{"a handover within a millisecond", "", after(successor)},
		{"an earlier hold is reported late", "", after(held(typescript, "a", 4, 50, 90))},
		{"another lock is held meanwhile", "", after(held(typescript, "b", 4, 150, 160))},
		{"two holders", TrustEndsFirst, after(held(typescript, "a", 6, 199, 199))},
		{"a check passes after a pause", TrustEndsFirst, after(successor, held(python, "a", 5, 100, 900))},
		{"a smaller token", HoldersGetNewTokens, after(held(typescript, "a", 4, 300, 300))},
		{"a worker gets its token again", HoldersGetNewTokens, after(held(typescript, "b", 6, 300, 300), held(python, "a", 5, 300, 300))},
		{"a language gets no grant", LocksAreGranted, after()},
		{"a lock fails", LocksAreGranted, after(successor, history.Report{Type: history.ReportHeld, Process: python, Error: "Internal"})},
		{"a run that was cut short", "", func(s sdkStory) { s.Stored = nil }},
	})
}
