package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime/debug"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/pipeline"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// Backend is the registry that a [Server] exposes. Its methods return [*registry.Error] values and
// fill in the call's [registry.AnswerInfo]. On a follower, writes and linearizable reads return
// NotLeader and name the leader.
type Backend interface {
	registry.Registry
	registry.Admin
	registry.Fences
	registry.Queue
	registry.Batches
	registry.Sessions
	registry.Tokens
	registry.Diagnostics
	// Leader returns the current leader, or empty strings if none is known, and whether it is this
	// node. It does not block.
	Leader() (id, addr string, self bool)
}

// NodeBackend serves node-to-node RPCs.
type NodeBackend interface {
	// CurrentTerm returns the Raft term, which reflects every vote already granted. It does not
	// block.
	CurrentTerm() uint64
	// NodeStatus returns the status of this node.
	NodeStatus(ctx context.Context) (registry.NodeStatus, error)
	// StateHash returns the hash of the state right after the checkpoint entry at index, waiting
	// until that is applied. Errors: Compacted.
	StateHash(ctx context.Context, index uint64) (string, error)
	// ReadIndex returns a log index that covers every write acknowledged before the call. Errors:
	// NotLeader, NoLeader.
	ReadIndex(ctx context.Context) (uint64, error)
}

// ServerConfig configures a [Server].
type ServerConfig struct {
	// Backend implements the Registry and Admin services.
	Backend Backend
	// Node, if set, implements the Node service and makes this the internal server, which only
	// peers can reach. Otherwise this is the public server, which also offers health checks and
	// reflection.
	Node NodeBackend
	// Watches, if set, enables the Watches service, subject to WatchLimits.
	Watches     WatchBackend
	WatchLimits WatchLimits
	// Jobs, if set, implements the Jobs service.
	Jobs pb.JobsServer
	// Values, if set, enables the Values service.
	Values ValueBackend
	// Limits applies to client calls.
	Limits Limits
	// Leader, if set, makes a follower forward calls to the leader. It must be nil on the internal
	// server, so that no call is forwarded twice.
	Leader LeaderConns
	// Cluster returns the node's cluster ID, or "" if it has none. It may be nil. Callers that
	// expect a different cluster are rejected.
	Cluster func() string
	// Callers, if set, enables authentication and role-based access control. It is set in clusters
	// that have certificates.
	Callers Callers
	// Certificates lets the public server reverify client certificates when the CAs change.
	Certificates *certs.Source
	// Log receives the audit log, denied calls and handler panics. Nil means [slog.Default].
	Log *slog.Logger
	// AuditAll logs every write, including those of workers.
	AuditAll bool
	// Metrics counts the calls. If nil, a new one is created.
	Metrics *Metrics
	// Trace, if set, is installed as the gRPC stats handler. It disables pipelining, so that it
	// sees every call.
	Trace stats.Handler
	// Observe, if set, intercepts every admitted unary call, including those that are forwarded.
	Observe grpc.UnaryServerInterceptor
}

// Server is a gRPC server with a node's services. Stop it with [Server.Drain].
type Server struct {
	*grpc.Server
	// Health is the gRPC health service, initially SERVING. It is nil on the internal server.
	Health *health.Server

	calls  *calls
	ending *ending
	local  localServices
}

// streamWorkers is the size of the server's goroutine pool. Growing a new goroutine's stack for
// every call costs a seventh of a leader's CPU time under read load. Calls beyond the pool get a
// new goroutine.
const streamWorkers = 512

// The calls of a client that is unresponsive for clientKeepalive + clientKeepaliveTimeout are
// canceled. Otherwise a dead worker's long poll would be handed jobs that never run.
const (
	clientKeepalive        = 5 * time.Second
	clientKeepaliveTimeout = 5 * time.Second
)

// NewServer returns a server. The caller must serve it on a listener and eventually drain it.
func NewServer(config ServerConfig) *Server {
	log := cmp.Or(config.Log, slog.Default())
	if config.Metrics == nil {
		config.Metrics = NewMetrics()
	}
	requestBytes := int(min(config.Limits.Filled().RequestBytes, math.MaxInt/2))
	calls := &calls{
		backend: config.Backend, cluster: config.Cluster, log: log, metrics: config.Metrics, server: publicServer,
		requests:  newBudget("in-flight requests", requestBytes),
		messages:  newBudget("the in-flight messages of streams", requestBytes),
		inflated:  newBudget("requests that are being decompressed", requestBytes),
		responses: newBudget("unsent responses", responseBytes),
	}
	if calls.cluster == nil {
		calls.cluster = func() string { return "" }
	}
	inner := []grpc.UnaryServerInterceptor{calls.expected, calls.known, calls.chargeResponse}
	calls.audit = &auditLog{logger: log.With("log", "audit"), all: config.AuditAll}
	calls.audit.hold, _ = config.Backend.(jobHolder)
	if config.Callers != nil {
		calls.gate = &authGate{callers: config.Callers, certificates: config.Certificates, fromNodes: config.Node != nil, denials: rejectionLog{logger: log}}
		inner = append([]grpc.UnaryServerInterceptor{calls.gate.unary}, inner...)
	}
	cpu, ending := newCPUSlots(), newEnding()
	if config.Node == nil {
		calls.pages = newPageLimiter(cpu, calls.gate)
		inner = append(inner, calls.pages.wait)
	}
	inner = append(inner, limitLockWaits, hideTracebacks)
	if config.Observe != nil {
		inner = append(inner, config.Observe)
	}
	if config.Leader != nil {
		inner = append(inner, (&forwarder{leader: config.Backend.Leader, conns: config.Leader, stopping: ending.waits}).forward)
	}
	inner = append(inner, calls.answer)

	options := []grpc.ServerOption{
		grpc.MaxRecvMsgSize(wire.MaxMessageBytes),
		grpc.MaxSendMsgSize(wire.MaxMessageBytes),
		grpc.InitialWindowSize(requestWindow),
		grpc.InitialConnWindowSize(wire.ConnWindow),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.ForceServerCodecV2(newServerCodec()),
		//lint:ignore SA1019 Its replacement is global, and would change the clients in this process.
		grpc.RPCDecompressor(deferredGzip{}),
		grpc.MaxHeaderListSize(64 << 10),
		grpc.InTapHandle(calls.tap),
		// Shutdown waits for unfinished HTTP/2 handshakes, which gRPC allows two minutes by
		// default.
		grpc.ConnectionTimeout(DefaultHandshakeTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: clientKeepalive, Timeout: clientKeepaliveTimeout}),
	}
	if config.Node != nil {
		calls.server = nodeServer
		options = append(options, nodePings, grpc.InitialWindowSize(wire.StreamWindow))
	}
	outer := []grpc.UnaryServerInterceptor{config.Metrics.unary(calls.server), ending.unary, calls.status, calls.recover}
	streams := []grpc.StreamServerInterceptor{config.Metrics.stream(calls.server), ending.stream, calls.expectedStream}
	if calls.gate != nil && config.Node == nil {
		options = append(options, grpc.Creds(clientCredentials{insecure.NewCredentials()}))
	}
	if calls.gate != nil {
		streams = append(streams, statusOfStream, calls.gate.stream)
	}
	for i := range streams[1:] {
		streams[1+i] = exceptPipeline(streams[1+i])
	}
	streams = append(streams, calls.receivingStream, calls.chargeWatches, hideStreamTracebacks)
	unary := append(outer, inner...)
	options = append(options, grpc.ChainUnaryInterceptor(unary...), grpc.ChainStreamInterceptor(streams...))
	if config.Trace != nil {
		options = append(options, grpc.StatsHandler(config.Trace))
	}

	server := &Server{Server: grpc.NewServer(options...), calls: calls, ending: ending, local: localServices{
		unary: unary, streams: streams, byName: make(map[string]localService), methods: make(map[string]localMethod),
	}}
	if config.Trace == nil {
		pb.RegisterPipelineServer(server.Server, &pipelineService{local: &server.local, ending: ending, server: pipeline.NewServer(ending.waits)})
	}
	pb.RegisterRegistryServer(server, &registryService{backend: config.Backend, cpu: cpu})
	pb.RegisterAdminServer(server, &adminService{backend: config.Backend, sendWait: config.WatchLimits.filled().SendWait})
	if config.Jobs != nil {
		pb.RegisterJobsServer(server, config.Jobs)
	}
	if config.Values != nil {
		pb.RegisterValuesServer(server, &valueService{backend: config.Values, transfers: newQuota("transfers", maxTransfers)})
	}
	if config.Watches != nil {
		pb.RegisterWatchesServer(server, newWatchService(config.Watches, calls.gate, config.WatchLimits.filled(), log, config.Metrics))
	}
	if config.Node != nil {
		pb.RegisterNodeServer(server, &nodeService{backend: config.Node})
		return server
	}
	server.Health = health.NewServer()
	healthpb.RegisterHealthServer(server, server.Health)
	reflection.Register(server)
	return server
}

// calls holds the state of the interceptors that all methods share. They run in the order status,
// recover, expected, known, chargeResponse, wait, limitLockWaits, hideTracebacks, forward, answer.
type calls struct {
	audit   *auditLog
	backend Backend
	cluster func() string
	log     *slog.Logger
	// gate is nil without certificates.
	gate *authGate
	// pages is nil on the internal server.
	pages *pageLimiter
	// server is the value of the label of that name in metrics.
	server  string
	metrics *Metrics
	// The messages of streams have a budget of their own, so that requests that wait for a stalled
	// disk cannot break the pipelines that carry lease renewals.
	requests, messages, inflated, responses *budget
}

// tap rejects calls that exceed the call limit or lack credentials, before their request is read.
func (c *calls) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if refused := tooManyCalls(ctx); refused != nil {
		return ctx, wire.ErrorToStatus(refused)
	}
	if c.gate != nil && !c.gate.fromNodes {
		return c.gate.tap(ctx, info)
	}
	return ctx, nil
}

// status converts errors to gRPC statuses.
func (c *calls) status(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	answer, err := handle(ctx, request)
	if err != nil {
		return nil, wire.ErrorToStatus(err)
	}
	return answer, nil
}

// checkCluster rejects callers that expect a different cluster.
func (c *calls) checkCluster(ctx context.Context) *registry.Error {
	expected, own := metadata.ValueFromIncomingContext(ctx, wire.ClusterKey), c.cluster()
	if len(expected) == 0 || own == "" || expected[0] == own {
		return nil
	}
	return registry.Errorf(registry.CodeOtherCluster, registry.Fields{}, "cluster ID mismatch: this node belongs to cluster %s, but the caller expects cluster %s; nothing was changed",
		own, rules.CutText(expected[0], 64))
}

// expected applies checkCluster to unary calls.
func (c *calls) expected(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if refused := c.checkCluster(ctx); refused != nil {
		c.setTrailer(ctx, registry.AnswerInfo{})
		return nil, refused
	}
	return handle(ctx, request)
}

// expectedStream applies checkCluster to streams.
func (c *calls) expectedStream(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if refused := c.checkCluster(stream.Context()); refused != nil {
		return wire.ErrorToStatus(refused)
	}
	return handle(service, stream)
}

// recover keeps a panic in one call from crashing the node.
func (c *calls) recover(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (answer any, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			c.log.Error("panic in RPC handler", "method", info.FullMethod, "cause", fmt.Sprint(cause), "stack", string(debug.Stack()))
			answer, err = nil, registry.Errorf(registry.CodeInternal, registry.Fields{}, "%s panicked; see the node's log", info.FullMethod)
		}
	}()
	return handle(ctx, request)
}

// known rejects requests with unknown fields.
func (c *calls) known(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if refused := wire.CheckKnown(request.(proto.Message)); refused != nil {
		c.setTrailer(ctx, registry.AnswerInfo{})
		return nil, refused
	}
	return handle(ctx, request)
}

// waits reports whether a request is a long poll.
func waits(request any) bool {
	m, ok := request.(interface{ GetWaitMs() uint64 })
	return ok && m.GetWaitMs() > 0
}

// answer puts the call options into the context, and sends the backend's response metadata in the
// trailer, whether the call succeeds, fails or panics.
func (c *calls) answer(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	call := wire.Calls[info.FullMethod]
	if call == nil {
		return handle(ctx, request)
	}
	var answered registry.AnswerInfo
	defer func() { c.setTrailer(ctx, answered) }()
	options := registry.CallOptions{
		Answer: &answered, Caller: callerOf(ctx), Author: wire.AuthorFrom(ctx),
		LargeValues: wire.Accepts(ctx, wire.LargeValues), View: wire.Accepts(ctx, wire.View), WithoutLocks: wire.Accepts(ctx, wire.WithoutLocks),
	}
	switch m := request.(type) {
	case interface{ GetSession() *pb.SessionStamp }:
		if stamp := m.GetSession(); stamp != nil {
			options.Session = &registry.SessionStamp{ID: stamp.GetId(), Sequence: stamp.GetSequence(), Floor: stamp.GetFloor()}
		}
	case leveled:
		level, err := wire.ReadLevelFromPB(m.GetReadLevel())
		if err != nil {
			return nil, err
		}
		options.ReadLevel = level
	}
	if asksForWork(request) {
		seen, err := wire.SeenFrom(ctx)
		if err != nil {
			return nil, err
		}
		options.Seen = seen
	}
	response, err := handle(registry.WithOptions(ctx, options), request)
	switch {
	case !call.Write:
	case options.Caller != nil:
		c.audit.record(options.Caller, request, info.FullMethod, err)
		c.audit.recordDeniedJobs(options.Caller, request, response)
		c.audit.recordBatchedReleases(options.Caller, request, err)
	case c.gate == nil:
		// Without certificates, a caller whose write is worth a line acts as an operator.
		caller := &registry.Caller{Name: options.Author + " (not verified)", Role: registry.RoleOperator}
		if !call.Allows(&registry.Caller{Role: registry.RoleApp}) || c.audit.requires(request) {
			c.audit.record(caller, request, info.FullMethod, err)
		}
		c.audit.recordBatchedReleases(caller, request, err)
	}
	return response, err
}

// statusOfStream is status for streams.
func statusOfStream(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	err := handle(service, stream)
	if refusal, ok := errors.AsType[*registry.Error](err); ok {
		return wire.ErrorToStatus(refusal)
	}
	return err
}

// setTrailer sends the response metadata, filling in the leader, cluster and members if the backend
// did not.
func (c *calls) setTrailer(ctx context.Context, info registry.AnswerInfo) {
	if info.LeaderID == "" {
		info.LeaderID, info.LeaderAddr, _ = c.backend.Leader()
	}
	if info.ClusterID == "" {
		info.ClusterID = c.cluster()
	}
	info.MembersHash = cmp.Or(info.MembersHash, membersHashOf(c.backend))
	// This fails only if the call is already over, in which case the trailer has no reader.
	_ = grpc.SetTrailer(ctx, wire.AnswerTrailer(info))
}

// leveled is implemented by every read request.
type leveled interface{ GetReadLevel() pb.ReadLevel }
