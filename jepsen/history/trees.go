package history

import (
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// TreePlan is the input of a job in a tree: what its handler does, and the plans of its children.
type TreePlan struct {
	TreePlace
	Does     Task       `json:"does"`
	Children []TreePlan `json:"children,omitempty"`
	// Crowd is a number of further children, of a kind that no worker handles.
	Crowd int `json:"crowd,omitempty"`
}

// TreePlace is where a job belongs according to the handler that spawned it. The checker compares
// the cluster's behavior with this, and not with the parent link that the cluster has stored.
type TreePlace struct {
	Root   string `json:"root,omitempty"`
	Parent string `json:"parent,omitempty"`
	Name   string `json:"name,omitempty"`
	// Epoch is the parent's.
	Epoch    uint64 `json:"epoch,omitempty"`
	Detached bool   `json:"detached,omitempty"`
	// Limited puts the job under a limit of [TreeSlots].
	Limited bool `json:"limited,omitempty"`
	// CleansUp gives the job [CleanupTime] after a cancellation, in which it spawns an Undoes child.
	CleansUp bool `json:"cleans_up,omitempty"`
	Undoes   bool `json:"undoes,omitempty"`
	// Replaces is the ID of the failed sibling for which the job is the fallback.
	Replaces string `json:"replaces,omitempty"`
}

// Task is what a job in a tree does after its first step.
type Task string

// The tasks of leaves.
const (
	Succeed Task = "succeed"
	Fail    Task = "fail"
	// CallProvider fails with the code ProviderDown during an outage.
	CallProvider Task = "call"
	// Endless runs one step after another, each for [Beat], until it is canceled.
	Endless Task = "endless"
)

// The tasks of parents, which first spawn their children.
const (
	// AwaitAll fails with the first child that fails.
	AwaitAll Task = "all"
	// ReplaceFailed waits for all children, and spawns a fallback for each that has failed.
	ReplaceFailed Task = "settle"
	// Race completes with the first child or a timer, and Leave without waiting.
	Race  Task = "select"
	Leave Task = "leave"
)

const (
	// TreeSlots is how many limited jobs may run at once.
	TreeSlots = 2
	// CleanupTime is the cleanup timeout.
	CleanupTime = 4 * time.Second
	// Beat is the duration of a step of an endless job.
	Beat = 100 * time.Millisecond
	// TreeRetention is the retention period of trees, in runs that have one.
	TreeRetention = registry.MinRetentionMs * time.Millisecond
)

// TreeAttempt is one call of the handler of a job in a tree.
type TreeAttempt struct {
	TreePlace
	Job    string `json:"job"`
	Worker string `json:"worker"`
	Life   uint64 `json:"life"`
	// Token is the fencing token of its lease.
	Token uint64 `json:"token"`
	// ClaimedMs is the time of the dispatch on the cluster's clock. Told means that the job had been
	// canceled by then, according to the record that came with the lease.
	ClaimedMs uint64 `json:"claimed_ms"`
	Told      bool   `json:"told,omitempty"`
	// BeganNs and HeldNs are as in [Attempt].
	BeganNs int64 `json:"began_ns"`
	HeldNs  int64 `json:"held_ns"`
	// EffectsNs are the times at which its steps started, other than those of its cleanup.
	EffectsNs []int64 `json:"effects_ns,omitempty"`
	// Results are those of its children by name. A job's result is its ID.
	Results map[string]string `json:"results,omitempty"`
	// Stale means that its lease was released just before it sent its first children.
	// StaleStored means that the cluster accepted them all the same.
	Stale       bool `json:"stale,omitempty"`
	StaleStored bool `json:"stale_stored,omitempty"`
	// Suspended means that the handler returned work.ErrWaiting.
	Suspended bool `json:"suspended,omitempty"`
}

// Tree is what an operator did to a tree and saw of it.
type Tree struct {
	Root string `json:"root"`
	// CanceledNs is when the first cancel request for the root's generation CanceledLife was
	// acknowledged, or 0.
	CanceledNs   int64  `json:"canceled_ns,omitempty"`
	CanceledLife uint64 `json:"canceled_life,omitempty"`
	// Jobs were listed from ReadNs on, before the root was pruned. Unless Hasty is set, that was
	// after the tree had settled, or after the operator had given up waiting for that.
	Jobs   []TreeJob `json:"jobs"`
	ReadNs int64     `json:"read_ns"`
	Hasty  bool      `json:"hasty,omitempty"`
	// Pruned means that the root was pruned. ExpiredMs is the cluster's time just after a root that
	// nobody pruned was found to be gone, or 0. Left has the attached jobs that then remained for good.
	Pruned    bool     `json:"pruned,omitempty"`
	ExpiredMs uint64   `json:"expired_ms,omitempty"`
	Left      []string `json:"left,omitempty"`
	// Missing is an attached job that was gone while the root awaited its expiry, and Unfinished one
	// that had not finished when the root had expired.
	Missing    string `json:"missing,omitempty"`
	Unfinished string `json:"unfinished,omitempty"`
}

// TreeJob is the part of a record that the checker needs.
type TreeJob struct {
	TreePlace
	ID           string                 `json:"id"`
	Life         uint64                 `json:"life"`
	State        registry.ProcessState  `json:"state"`
	Code         string                 `json:"code,omitempty"`
	EndedMs      uint64                 `json:"ended_ms,omitempty"`
	Cancellation *registry.Cancellation `json:"cancellation,omitempty"`
	PastLives    []registry.PastLife    `json:"past_lives,omitempty"`
	Descendants  registry.TreeCounts    `json:"descendants,omitzero"`
}

// CanceledByParent reports whether a cancellation came down the tree to the job.
func (j TreeJob) CanceledByParent() bool { return j.Cancellation != nil && j.Cancellation.ByParent }

// TreeAttempt records an attempt that is over.
func (r *Recorder) TreeAttempt(a TreeAttempt) {
	r.work(line{Type: typeTreeAttempt, Client: a.Worker, TreeAttempt: &a})
}

// Tree records a tree at the end of the run.
func (r *Recorder) Tree(t Tree) { r.work(line{Type: typeTree, Tree: &t}) }
