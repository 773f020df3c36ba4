package jobs

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The default retry policy of a job.
const (
	DefaultAttempts    = 25
	DefaultFirstWait   = time.Second
	DefaultLongestWait = time.Hour
)

// DefaultPolicy returns the policy of a job without options.
func DefaultPolicy() registry.ProcessPolicy {
	backoff := registry.Backoff{FirstMs: uint64(DefaultFirstWait.Milliseconds()), LongestMs: uint64(DefaultLongestWait.Milliseconds())}
	return registry.ProcessPolicy{MaxFailures: DefaultAttempts, Backoff: backoff}
}

// NoTimeLeftMs is the timeout of a job whose deadline has already passed.
const NoTimeLeftMs = 1

// New returns the registration of a job with a generated ID and the default options.
func New(kind string, input registry.JSON, nowMs uint64) registry.ProcessRegistration {
	return NewWithSuffix(kind, input, idSuffix(nowMs))
}

// NewWithSuffix is like [New], with one of the [IDSuffixes].
func NewWithSuffix(kind string, input registry.JSON, suffix string) registry.ProcessRegistration {
	job := journal.NewJob(kind+"-"+suffix, kind, input)
	job.Policy = DefaultPolicy()
	return job
}

// maxIDPrefixBytes limits the part of a child's ID that comes from its kind, so that the IDs of all
// children fit into the request that suspends their parent.
const maxIDPrefixBytes = 32

// Inherit gives a new job the ID of a child, and the defaults that come from its parent.
func Inherit(child *registry.ProcessRegistration, parent *registry.ProcessRecord, nowMs uint64) {
	child.ID = rules.CutText(child.Identity.Kind, maxIDPrefixBytes) + "-" + idSuffix(nowMs)
	child.Policy.Priority, child.Policy.Labels = parent.Policy.Priority, slices.Clone(parent.Policy.Labels)
}

// idLetters is the alphabet of crypto/rand.Text, in ascending order.
const idLetters = "234567ABCDEFGHIJKLMNOPQRSTUVWXYZ"

// idSuffix returns the end of an ID: a 45-bit timestamp followed by 85 random bits. Jobs that run at about
// the same time are thus adjacent in a node's tables, which improves CPU cache locality.
func idSuffix(nowMs uint64) string {
	var stamp [9]byte
	for i := len(stamp) - 1; i >= 0; i, nowMs = i-1, nowMs/32 {
		stamp[i] = idLetters[nowMs%32]
	}
	return string(stamp[:]) + rand.Text()[len(stamp):]
}

// IDSuffixes returns the ends of generated IDs in ascending order, which a node can append to its tables
// without a search.
func IDSuffixes(count int, nowMs uint64) []string {
	suffixes := make([]string, count)
	for i := range suffixes {
		suffixes[i] = idSuffix(nowMs)
	}
	slices.Sort(suffixes)
	return suffixes
}

// CheckKind rejects a kind that no worker could claim.
func CheckKind(kind string) error {
	if kind == "" {
		return invalid("kind", "kind is empty: it selects the job's handler")
	}
	return rules.ValidateUTF8("kind", kind)
}

// Complete applies the rules that depend on several options, after all of them have been set.
func Complete(job *registry.ProcessRegistration) error {
	if key := job.Debounce; key != nil && key.Key == "" && key.PeriodMs == 0 {
		return invalid("opts", "work.DebounceMaxWait needs work.Debounce, with a key and a period")
	}
	if job.Policy.TotalMs == NoTimeLeftMs {
		// Keep workers from claiming the job before the cluster times it out.
		job.NotBefore = registry.Moment{AfterMs: registry.MaxDelayMs}
	}
	return nil
}

// Validate returns the error with which a registry would reject the job, whatever its state. An input
// for the value store is left out, because it is checked when it is uploaded.
func Validate(job registry.ProcessRegistration) error {
	if HasOversizedInput(&job) {
		job.Input.Metadata = registry.JSON("null")
	}
	rules.CompleteRegistration(&job)
	return rules.ValidateRegistration(job)
}

// Adopt links a child to its parent, and validates it. Spec 9.9.
func Adopt(child *registry.ProcessRegistration, parent *registry.ProcessRecord) error {
	child.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent.ID}
	child.Parent = cmp.Or(child.Parent, new(registry.ParentLink))
	if !child.Parent.Detached && parent.Parent != nil && parent.Parent.Depth >= registry.MaxTreeDepth {
		return fmt.Errorf("a tree can have %d levels below its root: make it flatter, or detach the child", registry.MaxTreeDepth)
	}
	// Lenient does not count, so that an operator's change has no effect on keys.
	if parent.Runs.HandlerVersion > 0 || parent.Parent != nil && parent.Parent.KeyID != "" {
		child.Parent.KeyID = journal.UnnamedKeyID
	}
	// An inherited trace context gives way to the child's own labels, so that tracing never fails a job.
	for _, key := range []string{"tracestate", "traceparent"} {
		if labels := child.Policy.Labels; len(labels) > registry.MaxLabels {
			child.Policy.Labels = slices.DeleteFunc(labels, func(l registry.Label) bool { return l.Key == key })
		}
	}
	return Validate(*child)
}

// Keys returns a distinct name for each unique, debounce and serial key of a job, as "class/key".
func Keys(job *registry.ProcessRegistration) (names []string) {
	if job.Unique != nil {
		names = append(names, "unique/"+job.Unique.Key)
	}
	if job.Debounce != nil && job.Debounce.Key != "" {
		names = append(names, "debounce/"+job.Debounce.Key)
	}
	if job.Serial != nil {
		names = append(names, "serial/"+job.Serial.Key)
	}
	return names
}

func invalid(field, format string, args ...any) error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)
}
