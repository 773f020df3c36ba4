package history

import "fmt"

// Key is a key under which jobs are submitted. Its value also says how it is used.
type Key string

// The keys.
const (
	SerialKey   Key = "serial"
	UniqueKey   Key = "unique"
	DebounceKey Key = "debounce"
	// UntilStartedKey is also a serial key, which keeps its jobs from overlapping.
	UntilStartedKey Key = "until-started"
)

// Keys returns all keys.
func Keys() []Key { return []Key{SerialKey, UniqueKey, DebounceKey, UntilStartedKey} }

// IsSerial reports whether the key is submitted with work.Serial.
func (k Key) IsSerial() bool { return k == SerialKey || k == UntilStartedKey }

// Keyed identifies a submission with a key. The submissions of a key are numbered from 1, and each
// is sent only after the previous one was acknowledged, so they take effect in that order.
type Keyed struct {
	Key    Key `json:"key"`
	Number int `json:"number"`
}

// ID returns the ID that is submitted.
func (k Keyed) ID() string { return fmt.Sprint(k.Key, "-", k.Number) }

// Submission is an acknowledged submission with a key. Only the last one of a key can have an
// unknown outcome, and it is not recorded.
type Submission struct {
	Keyed
	// Repeat means that it had been acknowledged before.
	Repeat bool `json:"repeat,omitempty"`
	// InvokeNs is when it was first sent, on the clock of the workers' attempts.
	InvokeNs int64 `json:"invoke_ns"`
	ReturnNs int64 `json:"return_ns"`
	// Job and Revision are from the response, and Input is the number in that job's input.
	Job      string `json:"job"`
	Revision uint64 `json:"revision"`
	Input    int    `json:"input"`
}

// Merged reports whether the response named another job than the submitted one.
func (s Submission) Merged() bool { return s.Job != s.ID() }

// Submission records a submission.
func (r *Recorder) Submission(s Submission) { r.work(line{Type: typeSubmission, Submission: &s}) }
