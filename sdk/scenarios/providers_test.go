//go:build unix && slow

package scenarios

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// providerCase is a response of a provider, and what every integration has to make of it.
type providerCase struct {
	reply
	// fails means that the job fails without a retry. Otherwise it completes with the whole answer.
	fails, retried bool
	// free means that the first request is charged nothing, and pauses that it pauses its limit key.
	free, pauses bool
}

var (
	rateLimit = &problem{"rate_limit_error", "rate_limit_exceeded", "Too many requests."}
	noCredit  = &problem{"invalid_request_error", "", "Your credit balance is too low."}
	spendCap  = &problem{"invalid_request_error", "", "You have reached your specified API usage limits."}
	billing   = &problem{"invalid_request_error", "billing_hard_limit_reached", "The limit has been reached."}
	tooLong   = &problem{"invalid_request_error", "context_length_exceeded", "prompt is too long"}
	overload  = &problem{"overloaded_error", "server_error", "Overloaded"}
)

var providerCases = map[string]providerCase{
	"whole":                   {},
	"length":                  {reply: reply{length: true}},
	"cut":                     {reply: reply{cut: true, parts: 1}, retried: true},
	"cut and stopped":         {reply: reply{cut: true, stopped: true, parts: 1}, retried: true},
	"cut before output":       {reply: reply{cut: true}, retried: true},
	"reset":                   {reply: reply{reset: true, parts: 1}, retried: true},
	"overloaded":              {reply: reply{status: 529, problem: overload}, retried: true},
	"overloaded inside":       {reply: reply{status: http.StatusOK, problem: overload}, retried: true},
	"rate limit":              {reply: reply{status: http.StatusTooManyRequests, problem: rateLimit}, retried: true, free: true, pauses: true},
	"rate limit inside":       {reply: reply{status: http.StatusOK, problem: rateLimit}, retried: true, free: true, pauses: true},
	"rate limit after output": {reply: reply{status: http.StatusOK, problem: rateLimit, parts: 1}, retried: true},
	"no credit":               {reply: reply{status: http.StatusBadRequest, problem: noCredit}, retried: true, free: true},
	"spend cap":               {reply: reply{status: http.StatusBadRequest, problem: spendCap}, retried: true, free: true},
	"billing limit":           {reply: reply{status: http.StatusBadRequest, problem: billing}, retried: true, free: true},
	"too long":                {reply: reply{status: http.StatusBadRequest, problem: tooLong}, fails: true},
}

// frameworkAPIs has the APIs for which each framework has a model on the provider's own package. With
// "messages-long", Pydantic AI streams a response although the agent has not asked for that.
var frameworkAPIs = map[string][]string{
	"pydantic-ai":   {"chat", "responses", "messages", "messages-long"},
	"openai-agents": {"chat", "responses"},
	"vercel-ai":     {"chat", "responses", "messages"},
}

// testProviders submits a job for each case, with and without a stream, and then checks them all.
func (a *agentTest) testProviders() {
	var checks []func()
	for _, api := range frameworkAPIs[a.framework] {
		for name, c := range providerCases {
			for _, stream := range []bool{false, true} {
				if c.problem != nil && c.parts > 0 && !stream {
					continue // only a stream shows its output before an error
				}
				// This framework takes a truncated response of this API for an error.
				c.fails = c.fails || c.length && a.framework == "openai-agents" && api == "responses"
				j := a.submitCase(api, name, stream)
				checks = append(checks, func() { j.checkCase(c) })
			}
		}
	}
	for _, check := range checks {
		check()
	}
}

func (a *agentTest) submitCase(api, name string, stream bool) *job {
	id := strings.Join([]string{a.framework, api, strings.ReplaceAll(name, " ", "-"), fmt.Sprint("stream-", stream), rand.Text()}, "_")
	j := &job{world: a.world, t: a.t, id: id, scripts: scripts{"request": failsFirst(1, "case", false)}, effects: make(map[string][]effect)}
	a.jobs.Store(id, j)
	task := agentTask{API: api, Prompt: fmt.Sprintf("job=%s;case=%s;", id, name), Stream: stream, ApprovalMs: day, LimitKeys: []string{id}}
	_, err := work.Submit(a.t.Context(), a.client, a.framework, task, work.ID(id), work.Backoff(milliseconds(10), 0))
	check(a.t, err)
	return j
}

func (j *job) checkCase(c providerCase) {
	record := j.await("the job has finished", func(r *registry.ProcessRecord) bool { return r.Status.State.Terminal() })
	requests := len(j.made("request"))
	if c.fails {
		if record.Status.State != registry.StateFailed || requests != 1 {
			j.t.Errorf("%s is %s after %d requests, want failed after 1", j.id, record.Status.State, requests)
		}
		return
	}
	answer, want := string(record.Status.AwaitOutput.Value), choose(c.retried, 2, 1)
	if answer != strconv.Quote(answerStart+answerEnd) || requests != want {
		j.t.Errorf("%s has made %d requests, want %d and the whole answer; %s", j.id, requests, want, j.describe())
		return
	}
	tokens := rules.AmountOf(record.Runs.Usage.Own, "tokens")
	if chargedOnce := tokens == inputTokens+outputTokens; chargedOnce != (c.free || !c.retried) {
		j.t.Errorf("%s has used %d tokens; %s", j.id, tokens, j.describe())
	}
	paused := slices.ContainsFunc(j.events(), func(event registry.ProcessEvent) bool {
		entry := journal.Parse(&event)
		return entry != nil && entry.Pause != nil
	})
	// After output, an integration may still know the error for a rate limit.
	if paused != c.pauses && (c.problem != rateLimit || c.pauses) {
		j.t.Errorf("%s has paused its key: %t; %s", j.id, paused, j.describe())
	}
}
