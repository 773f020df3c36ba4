package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// WatchBackend serves the Watches service from this node's applied state. Only CatchUp blocks or
// needs the leader.
type WatchBackend interface {
	// WatchEvents reads the next events of a watch. A lagging node may return NotFound, LifeEnded
	// or an earlier generation until it catches up. caller is nil in a cluster without
	// certificates. Errors: InvalidArgument, TooLarge, NotFound, LifeEnded, PermissionDenied,
	// Corrupt.
	WatchEvents(caller *registry.Caller, watch registry.EventWatch) (registry.WatchedEvents, error)
	// FollowProcess calls wake after every applied entry that may have changed the process. wake
	// must not block or call the backend.
	FollowProcess(processID string, wake func()) (unfollow func())
	// WatchChanges reads the changes after a cursor, or returns a channel that is closed when there
	// may be some. For the zero cursor it returns the current cursor and no channel. Errors:
	// Compacted, Corrupt.
	WatchChanges(after registry.ChangeCursor) (registry.WatchedChanges, <-chan struct{}, error)
	// CatchUp blocks until this node has applied every write acknowledged before the call. Errors:
	// NotLeader, NoLeader.
	CatchUp(ctx context.Context) error
	// LastContactMs returns the time since the last contact with the leader.
	LastContactMs() uint64
}

// WatchLimits bounds the watch streams of a node. A single caller may use half of Streams and of
// PerNode. Zero values select the defaults.
type WatchLimits struct {
	// Streams is the maximum number of concurrent streams.
	Streams int
	// PerStream and PerNode limit the number of watches.
	PerStream, PerNode int
	// SendWait is how long a client may leave a message unread.
	SendWait time.Duration
	// Silence is how long a stream may be idle before it sends an empty keepalive message.
	Silence time.Duration
	// Contact is how long the node may be without leader contact before it closes its streams. It
	// may be missing writes, so its clients must move to another node.
	Contact time.Duration
}

// Defaults for WatchLimits. A watch uses 1.3 KB of heap, node and client combined.
const (
	defaultWatchStreams   = 2_000
	defaultWatchPerStream = 20_000
	defaultWatchPerNode   = 200_000
	defaultWatchSendWait  = 10 * time.Second
	defaultWatchSilence   = 5 * time.Second
	defaultWatchContact   = 5 * time.Second
)

func (l WatchLimits) filled() WatchLimits {
	l.Streams = cmp.Or(l.Streams, defaultWatchStreams)
	l.PerStream = cmp.Or(l.PerStream, defaultWatchPerStream)
	l.PerNode = cmp.Or(l.PerNode, defaultWatchPerNode)
	l.SendWait = cmp.Or(l.SendWait, defaultWatchSendWait)
	l.Silence = cmp.Or(l.Silence, defaultWatchSilence)
	l.Contact = cmp.Or(l.Contact, defaultWatchContact)
	return l
}

// watchService implements the Watches service.
type watchService struct {
	pb.UnimplementedWatchesServer
	backend WatchBackend
	gate    *authGate
	limits  WatchLimits
	log     *slog.Logger
	metrics *Metrics

	streams, watches *quota
}

func newWatchService(backend WatchBackend, gate *authGate, limits WatchLimits, log *slog.Logger, metrics *Metrics) *watchService {
	return &watchService{
		backend: backend, gate: gate, limits: limits, log: log, metrics: metrics,
		streams: newQuota("streams", limits.Streams), watches: newQuota("node.watches", limits.PerNode),
	}
}

func (s *watchService) WatchEvents(stream grpc.BidiStreamingServer[pb.WatchEventsRequest, pb.WatchEventsResponse]) error {
	return s.serve(stream.Context(), "events", func(p *pushing) {
		newEventStream(p, stream).run()
	})
}

func (s *watchService) WatchChanges(request *pb.WatchChangesRequest, stream grpc.ServerStreamingServer[pb.WatchChangesResponse]) error {
	return s.serve(stream.Context(), "changes", func(p *pushing) {
		(&changeStream{pushing: p, stream: stream, after: wire.ChangeCursorFromPB(request.GetAfter())}).run()
	})
}

// serve runs a stream to completion. Sending and receiving run in their own goroutines, because
// gRPC may block either until serve returns.
func (s *watchService) serve(ctx context.Context, kind string, run func(*pushing)) error {
	caller := callerOfCall(ctx)
	if refused := s.streams.take(caller); refused != nil {
		return wire.ErrorToStatus(refused)
	}
	defer s.streams.give(caller, 1)
	open := s.metrics.watchStreams.WithLabelValues(kind)
	open.Inc()
	defer open.Dec()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := &pushing{service: s, caller: caller, ctx: ctx, cancel: cancel, last: time.Now()}
	p.spawn(func() { run(p) })
	p.spawn(p.watchLeader)
	<-ctx.Done()
	switch cause := context.Cause(ctx); cause {
	case errStreamEnded:
		return nil
	case context.Canceled, context.DeadlineExceeded:
		return status.FromContextError(cause).Err()
	default:
		return wire.ErrorToStatus(cause)
	}
}

func overLimit(field string, limit, value uint64, format string, args ...any) *registry.Error {
	return registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: field, Limit: &limit, Value: &value}, format, args...)
}

// errStreamEnded is the cause when the client has closed its side of the stream.
var errStreamEnded = errors.New("the client closed the stream")

// pushing is an open watch stream. The first cause passed to cancel closes it and is returned to
// the client.
type pushing struct {
	service *watchService
	caller  string
	ctx     context.Context
	cancel  context.CancelCauseFunc

	mu   sync.Mutex
	last time.Time // when the last message was sent
}

// spawn starts a goroutine for the stream. A panic in it closes the stream instead of crashing the
// node.
func (p *pushing) spawn(run func()) {
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				p.service.log.Error("panic in stream handler", "cause", fmt.Sprint(cause), "stack", string(debug.Stack()))
				p.cancel(registry.Errorf(registry.CodeInternal, registry.Fields{}, "the stream panicked; see the node's log"))
			}
		}()
		run()
	}()
}

// push sends a message. If the client reads nothing for SendWait, push closes the stream to free
// its buffers. The client can resume from its last cursor.
func (p *pushing) push(send func() error) bool {
	// The periodic check alone would let through what was written just after a revocation.
	if err := p.service.gate.recheckToken(p.ctx); err != nil {
		p.cancel(err)
		return false
	}
	limit := p.service.limits.SendWait
	overdue := time.AfterFunc(limit, func() {
		if p.ctx.Err() == nil {
			p.service.metrics.watchCutoffs.Inc()
		}
		p.cancel(registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: "stream"},
			"stream closed because the client read nothing for %v: resume from the last cursor", limit))
	})
	defer overdue.Stop()
	if err := send(); err != nil {
		p.cancel(err)
		return false
	}
	p.mu.Lock()
	p.last = time.Now()
	p.mu.Unlock()
	return p.ctx.Err() == nil
}

// silence returns the time until the next keepalive message is due.
func (p *pushing) silence() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Until(p.last.Add(p.service.limits.Silence))
}

// watchLeader closes the stream when this node has had no leader contact for too long.
func (p *pushing) watchLeader() {
	limit := p.service.limits.Contact
	look := time.NewTicker(limit / 5)
	defer look.Stop()
	for p.ctx.Err() == nil {
		if silent := time.Duration(p.service.backend.LastContactMs()) * time.Millisecond; silent > limit {
			p.cancel(registry.Errorf(registry.CodeNoLeader, registry.Fields{},
				"this node has not heard from a leader for %v: resume from the last cursor on another node", silent.Round(time.Millisecond)))
			return
		}
		select {
		case <-p.ctx.Done():
		case <-look.C:
		}
	}
}
