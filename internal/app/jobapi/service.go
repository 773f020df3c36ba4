// Package jobapi implements the Jobs service, with which clients in any language submit and run jobs.
// It does on the leader what package work does in a Go worker, with the decisions of package jobs and the
// same registry calls, and retains nothing between requests but a cache of parsed journals and open waits.
// See docs/spec/job-api.md and ADR 0038. The files trace_protocol_*.go serve only the plain jobs of workers
// that declare no language, as those of 0.7.0.
package jobapi

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/timeskip"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// Service serves the calls that reach the leader.
type Service struct {
	pb.UnimplementedJobsServer
	node   *cluster.Node
	values *values.Service
	// skipper is nil unless the cluster skips time.
	skipper  *timeskip.Skipper
	inFlight inFlight
	repeated repeatedPolls
	journals *journalCache
	// longReads holds a token for each client's request that reads a long journal.
	longReads chan struct{}
}

// New returns the service of a node. skipper may be nil, and stateQuota is its [cluster.Limits.StateBytes].
func New(node *cluster.Node, values *values.Service, skipper *timeskip.Skipper, stateQuota uint64) *Service {
	return &Service{node: node, values: values, skipper: skipper, journals: newJournalCache(node, stateQuota), longReads: make(chan struct{}, maxLongReads)}
}

// begin returns the context for the registry calls of a request, which may be concurrent. Its reads are
// local, so a request that depends on them calls catchUp first. done fills in the response metadata.
func (s *Service) begin(request context.Context) (ctx context.Context, done func()) {
	options := registry.OptionsFrom(request)
	options.Answer, options.ReadLevel, options.LargeValues = nil, registry.Stale, true
	options.WithoutLocks = true
	return registry.WithOptions(request, options), func() {
		_ = s.node.Read(registry.WithReadLevel(request, registry.Stale), func(fsm.View) {}) // fails only on a broken node
	}
}

// catchUp returns once local reads include every acknowledged write.
func (s *Service) catchUp(ctx context.Context) error {
	return s.node.Read(registry.WithReadLevel(ctx, registry.Linearizable), func(fsm.View) {})
}

// concurrently calls do for each index below n, so that their writes share a commit. A panic is raised
// again in the caller, where the server recovers from it.
func concurrently(n int, do func(i int)) {
	if n == 1 {
		do(0)
		return
	}
	var working sync.WaitGroup
	var panicked atomic.Pointer[any]
	working.Add(n)
	for i := range n {
		goPooled(func() {
			defer working.Done()
			defer func() {
				if cause := recover(); cause != nil {
					panicked.Store(&cause)
				}
			}()
			do(i)
		})
	}
	working.Wait()
	if panicked.Load() != nil {
		panic(*panicked.Load())
	}
}

// pooledTasks is unbuffered, so a send succeeds only if a pooled goroutine is idle.
var pooledTasks = make(chan func())

// pooledLifetime is how long a pooled goroutine takes further tasks, so that the pool shrinks after a burst.
const pooledLifetime = time.Second

// goPooled runs a task in an idle goroutine, whose stack has already grown, or else in a new one. It never
// waits: tasks block on commits, and a heartbeat must not queue behind them.
func goPooled(task func()) {
	select {
	case pooledTasks <- task:
	default:
		go runPooled(task)
	}
}

func runPooled(task func()) {
	expired := time.After(pooledLifetime)
	for {
		task()
		select {
		case task = <-pooledTasks:
		case <-expired:
			return
		}
	}
}

// responseBytes is how much of journals and results a response carries, plus at most one value. With
// the inputs of a poll, that stays within the 4 MiB that gRPC clients accept by default.
const responseBytes = 3 << 19

// budget counts the bytes of one response.
type budget struct {
	used atomic.Int64
	// restores means that the response may wait for moved results.
	restores bool
}

// take reports whether the response has room for another item.
func (b *budget) take(bytes int) bool { return b.used.Add(int64(bytes))-int64(bytes) < responseBytes }

func invalid(field, format string, args ...any) error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)
}

func orNull(value []byte) registry.JSON {
	if len(value) == 0 {
		return registry.JSON("null")
	}
	return value
}
