//go:build unix && slow

package scenarios

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// A handler stays due only in a full state, and only behind 16 unfinished jobs of its kind (spec 19.1).
// So each language has this many failed workflows, and the handler of the last one is due.
const failedWorkflows = 17

func failedID(language string, i int) string { return fmt.Sprint(language, "-failed-", i) }

func turnID(framework string, i int) string { return fmt.Sprint(framework, "-turn-", i) }

// TestRecordTheWorkflowsOfARelease runs the release's node, and the fixture workers with its SDKs.
func TestRecordTheWorkflowsOfARelease(t *testing.T) {
	w := startRecording(t)
	var failing []*job
	for _, language := range languageNames() {
		w.startFixtureWorker(t, language, w.source.fixtureWorker(t, language))
		w.suspendWorkflow(t, language, language)
		for i := range failedWorkflows {
			failing = append(failing, w.suspendWorkflow(t, language, failedID(language, i)))
		}
		for _, framework := range agentWorkers()[language].frameworks {
			first := w.submitTurn(t, framework)
			first.answers("a")
			second := w.submitTurn(t, framework, first)
			second.awaitApprovals("c")
			second.awaitSuspension()
		}
	}
	w.exceedQuota(t)
	for i, j := range failing {
		j.signal("go", true)
		j.ends(registry.StateFailed, "declined")
		if (i+1)%failedWorkflows != 0 {
			j.awaitFailureJob()
		}
	}

	for i := failedWorkflows - 1; i < len(failing); i += failedWorkflows {
		failing[i].await("the handler is still due", func(r *registry.ProcessRecord) bool { return r.Runs.FailureHandler.Due })
	}
	w.pack(t, ".workflows.zip", w.recordedByID())
}

// fixtureWorker returns the version's own worker in Python and TypeScript, where it needs the agent
// frameworks of the SDK's tests.
func (s source) fixtureWorker(t *testing.T, language string) workerCommand {
	switch language {
	case "python":
		file := filepath.Join(s.root, "sdk/python/tests/fixture_worker.py")
		return workerCommand{[]string{os.Getenv("SCENARIO_PYTHON"), file}, []string{s.pythonPath()}}
	case "typescript":
		return workerCommand{args: []string{"node", filepath.Join(s.typescript, "build/test/fixture-worker.js")}}
	}
	return s.application(t, language, "fixture_worker")
}

func (w *world) startFixtureWorker(t *testing.T, language string, command workerCommand, settings ...string) {
	model := httptest.NewServer(http.HandlerFunc(w.serveModel))
	t.Cleanup(model.Close)
	w.startWorker(t, command, language, append(settings, "SCENARIO_MODEL_URL="+model.URL)...)

	// The agent frameworks take long to load, and polling would slow them down.
	ready, err := work.Submit(t.Context(), w.client, language, nil)
	check(t, err)
	check(t, work.Signal(t.Context(), w.client, ready.ID, "go", true))
	ctx, cancel := context.WithTimeout(t.Context(), 5*nodetest.Patience)
	defer cancel()
	_, err = work.Await[any](ctx, w.client, ready.ID)
	check(t, err)
}

// suspendWorkflow leaves a workflow whose concurrent steps have finished in another order than that of
// their calls. One timeout has elapsed, and it waits for a signal inside another.
func (w *world) suspendWorkflow(t *testing.T, kind, id string) *job {
	slow := newGate()
	s := scripts{"slow": slow.then(returns(`"slow"`)), "charge": failsFirst(1, "declined", true)}
	j := w.submitAs(t, id, kind, program{}, s, work.OnFailure(kind+"-failed"))
	j.awaitEntry(journal.KindResult, "fast")
	close(slow.opened)
	j.awaitEffect("remind", 1)
	j.awaitSuspension()
	return j
}

// exceedQuota restarts the node with a quota that leaves room only for the jobs that have started.
func (w *world) exceedQuota(t *testing.T) {
	for range 8 { // so that the headroom is ample
		_, err := work.Submit(t.Context(), w.client, "ballast", strings.Repeat("x", 200_000))
		check(t, err)
	}
	status, err := w.client.ClusterStatus(t.Context())
	check(t, err)
	node := w.cluster.Node(0)
	check(t, node.Stop())
	node.Use(w.binary, fmt.Sprint("--state-quota=", status.Members[0].StateBytes*95/100))
	check(t, node.Start())
	check(t, node.AwaitReady(t.Context()))
}

func (j *job) awaitFailureJob() *job {
	j.t.Helper()
	record := j.await("the failure job exists", func(r *registry.ProcessRecord) bool {
		return r.Runs.FailureHandler != nil && r.Runs.FailureHandler.ProcessID != ""
	})
	return &job{world: j.world, t: j.t, id: record.Runs.FailureHandler.ProcessID}
}

// chatScripts has the tool calls for each turn. The mock model also counts the responses of earlier turns.
var chatScripts = [][][]string{{{"lookup a"}}, {2: {"lookup b"}, 3: {"refund c"}}, nil}

// submitTurn submits the next turn of a chat. Its history has the replies that the earlier turns have saved.
func (w *world) submitTurn(t *testing.T, framework string, earlier ...*job) *job {
	message := func(i int) any {
		prompt, _ := json.Marshal(conversation{Job: turnID(framework, i), Turns: chatScripts[i]})
		if framework == "pydantic-ai" {
			return object{"kind": "request", "parts": []object{{"part_kind": "user-prompt", "content": string(prompt)}}}
		}
		return object{"role": "user", "content": string(prompt)}
	}
	load := func(context.Context, int) response {
		history := []any{message(0)}
		for i, turn := range earlier {
			saves := turn.made("save")
			var reply struct{ Messages []any }
			if err := json.Unmarshal([]byte(saves[len(saves)-1].Reply), &reply); err != nil {
				t.Error(err)
			}
			history = append(history, reply.Messages...)
			history = append(history, message(i+1))
		}
		return succeed(history)
	}
	return w.submitAs(t, turnID(framework, len(earlier)), framework, program{}, scripts{"load": load}, work.Serial(framework))
}

// TestReleasedWorkflowsFinish lets this version's node and workers finish the workflows, failure
// handlers and chats that each release has left. It is not parallel, because loading the agent
// frameworks would starve the tests of short leases.
func TestReleasedWorkflowsFinish(t *testing.T) {
	for _, language := range languageNames() {
		worker := todaysSource(t).fixtureWorker(t, language)
		for _, r := range release.Since(5) {
			t.Run(r.Name()+"/"+language, func(t *testing.T) {
				w, recorded := openFixture(t, r.Name()+".workflows.zip")
				jobs := make(map[string]*job)
				for id, j := range recorded {
					jobs[id] = w.adopt(t, j)
				}
				w.startFixtureWorker(t, language, worker, "SCENARIO_DEPLOYED=1")
				resumeWorkflow(jobs[language], language)
				for i := range failedWorkflows {
					repairWorkflow(jobs[failedID(language, i)])
				}
				for _, framework := range agentWorkers()[language].frameworks {
					continueChat(framework, jobs[turnID(framework, 0)], jobs[turnID(framework, 1)])
				}
			})
		}
	}
}

// finishedSteps is the result of a workflow: the values of its steps, in the order in which it got them.
const finishedSteps = `["fast", "slow", "remind", "charge"]`

func resumeWorkflow(j *job, language string) {
	if got := j.awaitSuspension().Runs.Workflow; got != language {
		j.t.Errorf("the job is a workflow of %q", got)
	}
	j.signal("go", true)
	j.hadNoTrouble(j.completes(finishedSteps))
	j.had(map[string]int{"slow": 1, "fast": 1, "remind": 1, "charge": 1})
}

func repairWorkflow(j *job) {
	j.ends(registry.StateFailed, "declined")
	j.awaitFailureJob().awaitState(registry.StateCompleted)
	_, err := j.client.ContinueProcess(j.t.Context(), j.id, registry.Continuation{})
	check(j.t, err)
	j.hadNoTrouble(j.completes(finishedSteps))
	j.had(map[string]int{"slow": 1, "fast": 1, "remind": 1, "charge": 2, "handle declined": 1})
	j.keptKey("charge")
}

// continueChat queues a third turn behind the second, which waits for an approval.
func continueChat(framework string, first, second *job) {
	t := second.t
	third := second.submitTurn(t, framework, first, second)
	second.reply(second.awaitApprovals("c")["c"], true)
	second.answers("a", "b", "c")
	revisions := make(map[uint64]bool) // a save that ran again would repeat its revision
	for _, save := range second.made("save") {
		revisions[save.Number] = true
	}
	second.had(map[string]int{"load": 1, "model 3": 1, "b": 1, "model 4": 1, "c": 1, "model 5": 1, "save": len(revisions)})
	third.answers("a", "b", "c")
	third.had(map[string]int{"load": 1, "model 6": 1, "save": 1})
}
