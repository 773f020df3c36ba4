package jobcmd

import (
	"context"
	"iter"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// link says how a process is related to the one that caused it. The values appear in JSON output.
type link string

const (
	linkAttached link = "attached"
	linkCausedBy link = "caused_by"
	linkDetached link = "detached"
	linkRetry    link = "retry"
)

// treeNode is what the tree commands retain of a record, which is too large to hold 10,000 times.
type treeNode struct {
	ID       string `json:"id"`
	ParentID string `json:"parent_id,omitempty"`
	Link     link   `json:"link,omitempty"`
	Name     string `json:"name,omitempty"`
	Kind     string `json:"kind"`
	State    string `json:"state"`
	Code     string `json:"code,omitempty"`
	// Usage is nil unless a step of the process or of an attached descendant has been charged.
	Usage *registry.Usage `json:"usage,omitempty"`
	// Depth counts from the process at which the walk began.
	Depth int `json:"depth"`
	// Omitted counts the descendants that are not shown, apart from those below a child that is.
	Omitted jobtext.StateCounts `json:"omitted,omitempty"`

	parent   *treeNode
	children []*treeNode
	finished bool
	// status and detail are for text output.
	status, detail                    string
	life, endedAtMs                   uint64
	continuedAtMs, runningDescendants uint64
	cancellation                      *registry.Cancellation
	// cleansUp is set if the policy allows for cleanup, and cleanup if the process is part of the
	// cleanup of an unfinished ancestor, or of a child that outlives its parent.
	cleansUp, cleanup bool
	// outlives is set for a compensating child that its canceled parent has left running.
	outlives bool
}

func newTreeNode(r *registry.ProcessRecord, parent *treeNode) *treeNode {
	n := &treeNode{
		ID: r.ID, Kind: r.Identity.Kind, State: r.Status.State.String(), Code: rules.FailureCode(r), parent: parent, finished: r.Status.State.Terminal(),
		status: jobtext.RecordStatus(r) + jobtext.CancelingMark(r), life: r.Life, endedAtMs: r.EndedAtMs,
		cancellation: r.Runs.Cancellation, cleansUp: rules.CleanupMs(r) > 0, Usage: r.Runs.Usage,
	}
	if output := r.Status.AwaitOutput; output != nil {
		n.detail = ui.ErrorText(output.Code, output.Message)
	} else if len(r.Runs.FailingSteps) > 0 && len(r.StepWaits) == 0 { // a step that waits for a permit may have failed long ago
		n.detail = jobtext.FailingStepCell(r.Runs.FailingSteps)
	} else if waits := jobtext.WaitsFor(r); waits != "" {
		n.detail = ui.Shorten("waits for "+waits, ui.MaxDetailBytes)
	} else {
		n.detail = ui.Shorten(n.Code, ui.MaxNameBytes)
	}
	if len(r.PastLives) > 0 {
		n.continuedAtMs = r.PastLives[len(r.PastLives)-1].ContinuedAtMs
	}
	if r.Descendants != nil {
		n.runningDescendants = r.Descendants.Running
	}
	if r.Parent != nil {
		n.Name = r.Parent.Name
	}
	if parent != nil {
		n.ParentID, n.Depth, n.Link = parent.ID, parent.Depth+1, linkOf(r, parent)
		n.outlives = r.Parent != nil && r.Parent.Compensating && parent.canceledWithoutForce()
		n.cleanup = parent.cleanup || n.outlives || !parent.finished && startedInCleanup(r, parent)
	}
	return n
}

// copySuffixLength is that of the random suffix which "retry" gives to the copy of a successful job.
const copySuffixLength = 6

func linkOf(r *registry.ProcessRecord, parent *treeNode) link {
	suffix, extends := strings.CutPrefix(r.ID, parent.ID+"-")
	switch {
	case r.Parent != nil && r.Parent.Detached:
		return linkDetached
	case r.Parent != nil:
		return linkAttached
	case strings.HasPrefix(r.ID, parent.ID+rules.RetryMark),
		extends && len(suffix) == copySuffixLength && r.Identity.Kind == parent.Kind && parent.State == registry.StateCompleted.String() && r.CreatedAtMs > parent.endedAtMs:
		return linkRetry
	}
	return linkCausedBy
}

func startedInCleanup(r *registry.ProcessRecord, parent *treeNode) bool {
	if r.Parent != nil {
		return r.Parent.Cleanup
	}
	return parent.cleansUp && parent.cancellation != nil && r.CreatedAtMs > parent.cancellation.AtMs
}

func (n *treeNode) canceledWithoutForce() bool {
	return n.State == registry.StateCancelled.String() && (n.cancellation == nil || !n.cancellation.Forced)
}

// inTree is false for a child that is the root of a tree of its own.
func (n *treeNode) inTree() bool { return n.Link != linkDetached && n.Link != linkRetry }

// treeReaders is how many calls a walk has in flight. Every process takes one, because no record
// counts the children that were made with CausedBy.
const treeReaders = 32

// walkTree calls visit for root and the processes below it, parents first and from several
// goroutines. If visit returns true, the children of that process are read afterwards. The walk
// returns the processes by depth, and stops reading once it has more than limit.
func walkTree(ctx context.Context, s remote.Server, root *treeNode, limit int, visit func(context.Context, *treeNode) (bool, error)) (nodes []*treeNode, complete bool, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var below atomic.Int64
	// admit counts processes that were read, and reports whether to read more.
	admit := func(read int64) bool { return 1+below.Add(read) <= int64(limit) }
	expand := func(n *treeNode) error {
		if descend, err := visit(ctx, n); err != nil || !descend {
			return err
		}
		for record, err := range eachChild(ctx, s, n.ID) {
			if err != nil {
				return err
			}
			// A process has one cause, so only the root can be reached twice.
			if record.ID == root.ID {
				continue
			}
			if !admit(1) {
				break
			}
			n.children = append(n.children, newTreeNode(&record, n))
		}
		return nil
	}
	for level := []*treeNode{root}; len(level) > 0; {
		var reading sync.WaitGroup
		for share := range slices.Chunk(level, len(level)/treeReaders+1) {
			reading.Go(func() {
				for i := 0; i < len(share) && ctx.Err() == nil && admit(0); i++ {
					if err := expand(share[i]); err != nil {
						fail(err)
					}
				}
			})
		}
		reading.Wait()
		if ctx.Err() != nil {
			return nil, false, context.Cause(ctx)
		}
		first := len(nodes)
		nodes, level = append(nodes, level...), nil
		for _, n := range nodes[first:] {
			level = append(level, n.children...)
		}
	}
	return nodes, admit(0), nil
}

// eachChild iterates over the processes that a process has caused.
func eachChild(ctx context.Context, r registry.Registry, id string) iter.Seq2[registry.ProcessRecord, error] {
	return remote.EachRecord(ctx, r, registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: id}, math.MaxInt)
}
