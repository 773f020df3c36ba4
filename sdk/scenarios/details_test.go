//go:build unix && slow

package scenarios

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// workerFiles are the names by which a traceback refers to the source of each worker.
var workerFiles = map[string]string{"go": "worker_test.go", "python": "scenario_worker.py", "typescript": "scenario-worker.js"}

// TestPromptsAndDetailsAreStoredAlike has one language fail a step and ask a question, and the next
// one replay that question with its own encoding of the payload.
func TestPromptsAndDetailsAreStoredAlike(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, 1)
	tests := make(map[string]func(*testing.T))
	for from, to := range successors() {
		tests[from+" to "+to] = func(t *testing.T) { handOverApproval(t, w, from, to) }
	}
	concurrently(t, 3, tests)
}

func handOverApproval(t *testing.T, w *world, from, to string) {
	kind := from + "-" + to
	lookUp := op{Op: "step", Name: "tool", Title: "Look up <order> №17"}
	approve := op{Op: "approve", Name: "refund", Ms: 600_000, Title: "Refund 5 €?", Value: json.RawMessage(`{"order": "№17", "cents": [500, 0.5]}`)}
	j := w.submit(t, kind, ops(lookUp, approve), scripts{"tool": failsFirst(1, "busy", false)})
	worker := w.start(t, from, kind)
	question := j.awaitQuestion()
	j.awaitSuspension()
	worker.shutDown(t)

	boolean := registry.JSON(`{"type": "boolean"}`)
	if question.Name != approve.Name || question.Title != approve.Title || !question.Validated ||
		!registry.EqualJSON(question.Payload, registry.JSON(approve.Value)) || !registry.EqualJSON(question.Schema, boolean) {
		t.Errorf("the question has another prompt than %+v; %s", approve, j.describe())
	}
	if err := work.Answer(t.Context(), w.client, j.id, question.Number, "yes"); !errors.Is(err, registry.ErrPayloadRejected) {
		t.Errorf("an answer of another type got the error %v, want PayloadRejected", err)
	}
	check(t, work.Answer(t.Context(), w.client, j.id, question.Number, true))
	w.start(t, to, kind)
	j.completes(`["ok", true]`)

	details := j.detailsOf(lookUp.Name)
	retry, result := details[journal.KindRetry], details[journal.KindResult]
	if retry.Title != lookUp.Title || !strings.Contains(retry.Traceback, workerFiles[from]) {
		t.Errorf("the retry has the details %+v, want the title and a traceback through %s", retry, workerFiles[from])
	}
	if want := (journal.Details{Title: lookUp.Title}); result != want {
		t.Errorf("the result has the details %+v, want %+v", result, want)
	}
}

// awaitQuestion waits until the job's only question has been sent.
func (j *job) awaitQuestion() registry.OpenQuestion {
	j.t.Helper()
	var page registry.Page[registry.OpenQuestion]
	nodetest.Eventually(j.t, "the question is listed", func() (err error) {
		page, err = j.client.ListQuestions(j.t.Context(), registry.QuestionFilter{ProcessID: j.id}, registry.PageRequest{})
		if err == nil && (len(page.Items) != 1 || page.Items[0].DeadlineMs == 0) {
			err = fmt.Errorf("the list is %+v; %s", page.Items, j.describe())
		}
		return err
	})
	return page.Items[0]
}

// detailsOf returns the details of a step by the kinds of its entries.
func (j *job) detailsOf(name string) map[journal.Kind]journal.Details {
	details := make(map[journal.Kind]journal.Details)
	for _, event := range j.events() {
		if entry := journal.Parse(&event); entry != nil && entry.Path.String() == name {
			details[entry.Kind] = entry.Describe().Details
		}
	}
	return details
}
