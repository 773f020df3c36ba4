package deploycheck

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func post(t *testing.T, url, method, body string) string {
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/api/v1/"+method, strings.NewReader(body))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Error(err)
		return ""
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

// replayAsWorkflow makes the requests of a workflow's worker.
func replayAsWorkflow(t *testing.T, url, outcome string) {
	if got := post(t, url, "PollJobs", `{"worker": {"kinds": ["k"]}, "limit": 1}`); strings.Contains(got, "lease") {
		t.Errorf("a plain handler got %s", got)
	}
	got := post(t, url, "PollJobs", `{"worker": {"workflows": [{"kind": "k", "language": "python"}]}, "limit": 1, "wait_ms": 10000}`)
	for _, want := range []string{`"workflows":true`, `"workflow":{`, `"type":"turns"`} {
		if !strings.Contains(got, want) {
			t.Errorf("%s is missing in %s", want, got)
		}
	}
	post(t, url, "FinishJobs", `{"attempts": [{"lease": {"job_id": "j"}, `+outcome+`}]}`)
	post(t, url, "EndReplay", `{"job_id": "j", "unreached": [], "stopped": true}`)
}

func TestRun_MatchesTheSortOfHandler(t *testing.T) {
	const plain, workflow = `{"kind": "k", "version": 1}`, `{"kind": "k", "version": 2, "workflow": "python"}`
	started := registry.ProcessRuns{Attempts: 1, HandlerVersion: 2, Workflow: "python"}
	failing := started
	failing.LastFailure = &registry.RunFailure{Code: "not_deterministic"}
	for name, c := range map[string]struct {
		runs              registry.ProcessRuns
		completed         bool
		handlers, outcome string
		want              Verdict
	}{
		"both sorts":           {started, false, workflow + "," + plain, `"release": true`, OK},
		"a finished workflow":  {started, true, workflow, `"release": true`, OK},
		"other calls":          {started, false, workflow, `"failure": {"code": "replay_diverged"}`, Diverges},
		"I/O, as before":       {failing, false, workflow, `"failure": {"code": "not_deterministic"}`, Fails},
		"no workflow":          {started, false, `{"kind": "k", "version": 2}`, "", TooOld},
		"no plain handler":     {registry.ProcessRuns{Attempts: 1}, false, workflow, "", TooOld},
		"an old plain handler": {registry.ProcessRuns{Attempts: 1, HandlerVersion: 2}, false, plain + "," + workflow, "", TooOld},
		"an older engine":      {registry.ProcessRuns{Attempts: 1, Language: "go", Journal: registry.JournalTurns}, false, plain, "", TooOld},
		"a new job":            {registry.ProcessRuns{}, false, workflow, "", Skipped},
	} {
		t.Run(name, func(t *testing.T) {
			history := &journal.History{Record: registry.ProcessRecord{ProcessRegistration: journal.NewJob("j", "k", nil), Runs: c.runs}}
			history.Record.Status.State = registry.StateRunning
			if c.completed {
				history.Record.Status.State = registry.StateCompleted
			}
			if c.runs.Workflow != "" {
				turns, _ := (&journal.Entry{Kind: journal.KindTurns}).Request()
				history.Events = []registry.ProcessEvent{{Sequence: 1, EventType: turns.EventType, ReplayKey: turns.Replay.Key, Payload: turns.Payload}}
			}
			var worker sync.WaitGroup
			defer worker.Wait()
			attach := func(url string) {
				post(t, url, "BeginCheck", `{"handlers": [`+c.handlers+`]}`)
				if c.outcome != "" {
					worker.Go(func() { replayAsWorkflow(t, url, c.outcome) })
				}
			}
			job := Job{ID: "j", Kind: "k", Read: func(context.Context) (*journal.History, error) { return history, nil }}
			options := Options{Kinds: []string{"k"}, Jobs: []Job{job}, Exported: c.completed, Attach: attach, StartTimeout: time.Minute, JobTimeout: time.Minute}
			if report, err := Run(t.Context(), options); err != nil || report.Counts[c.want] != 1 {
				t.Errorf("got %+v and %v, want %s", report, err, c.want)
			}
		})
	}
}
