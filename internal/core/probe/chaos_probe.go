// Package probe reports the activity of workers and nodes to `holdfast break`, the chaos-testing
// command. Outside of a chaos test nothing is sent.
package probe

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"time"
)

// Variable names the environment variable with the URL that a worker reports to.
const Variable = "HOLDFAST_BREAK"

// Event is the subject of a report.
type Event string

// The events that workers report. They are a public protocol for SDKs in other languages: see
// docs/reference/chaos.md.
const (
	HandlerBegan    Event = "handler_began"
	HandlerReturned Event = "handler_returned"
	LeaseLost       Event = "lease_lost"
	StepBegan       Event = "step_began"
	StepReturned    Event = "step_returned"
)

// The events that nodes report: Asked when a client polls for work, LockCalled when any call about
// a lock arrives, and the others just before the response to a call.
const (
	Asked      Event = "asked"
	LockCalled Event = "lock_called"
	Submitted  Event = "submitted"
	Granted    Event = "granted"
	Renewed    Event = "renewed"
	Released   Event = "released"
	Wrote      Event = "wrote"
	// Refused is a write that was rejected by fencing.
	Refused Event = "refused"
)

// Report is one event.
type Report struct {
	Event Event  `json:"event"`
	Job   string `json:"job,omitempty"`
	// FencingToken is 0 for a write without a fence.
	FencingToken uint64 `json:"fencing_token,omitempty"`
	// Name is the name of a step, the kind of a granted job, or the type of a written event. A lock,
	// like anything that is claimed by its ID, is granted without a kind.
	Name string `json:"name,omitempty"`
	// Index tells steps of one name apart, as in a loop.
	Index int `json:"index,omitempty"`

	// Only nodes set the rest. Peer is the address that a call came from.
	Peer       string `json:"peer,omitempty"`
	LeaseToken string `json:"lease_token,omitempty"`
	HostID     string `json:"host_id,omitempty"`
	TTLMs      uint64 `json:"ttl_ms,omitempty"`
}

// client uses no proxy, because `holdfast break` runs on the same host.
var client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}, Timeout: 10 * time.Second}

// Send posts reports as a stream of JSON objects and waits for the response, which lets the
// receiver inject a fault right after an event. Errors are ignored: a lost report must not affect
// the sender.
func Send(url string, reports ...Report) {
	var body bytes.Buffer
	for _, report := range reports {
		_ = json.NewEncoder(&body).Encode(report) // texts and numbers only
	}
	if answer, err := client.Post(url, "application/json", &body); err == nil {
		answer.Body.Close()
	}
}

// ClockOffset fetches the skew to apply to a node's wall clock. It returns 0 on any error.
func ClockOffset(url string) time.Duration {
	answer, err := client.Get(url)
	if err != nil {
		return 0
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 64))
	offset, _ := time.ParseDuration(string(text))
	return offset
}
