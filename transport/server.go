package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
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

// Backend is the registry that a server serves. Its methods return *Error
// values of the registry's catalogue and fill in the call's AnswerInfo. One
// that is asked to write, or to read linearizably, while it does not lead
// answers NotLeader and names the leader.
type Backend interface {
	registry.Registry
	registry.Admin
	registry.Fences
	registry.Queue
	registry.Batches
	registry.Sessions
	registry.Tokens
	registry.Diagnostics
	// Leader names the leader, or returns empty texts when none is known. self
	// tells that it is this node. It does not wait.
	Leader() (id, addr string, self bool)
}

// NodeBackend answers the calls of other nodes of the cluster.
type NodeBackend interface {
	// CurrentTerm is raft's current term, with every vote that was given
	// already counted. It does not wait.
	CurrentTerm() uint64
	// NodeStatus returns the status of this node.
	NodeStatus(ctx context.Context) (registry.NodeStatus, error)
	// StateHash is the hash that the state had right after the checkpoint entry
	// of this index; it waits until that is applied. Errors: Compacted.
	StateHash(ctx context.Context, index uint64) (string, error)
	// ReadIndex returns a log index. A node that has applied it has applied every write that
	// was acked before the call. Errors: NotLeader, NoLeader.
	ReadIndex(ctx context.Context) (uint64, error)
}

// ServerConfig says what a server serves, and to whom.
type ServerConfig struct {
	// Backend answers the Registry and Admin services.
	Backend Backend
	// Node answers the Node service. It makes this the server that only other
	// nodes can reach; without it this is the public server, which offers
	// health and reflection.
	Node NodeBackend
	// Watches, when set, offers the Watches service within WatchLimits.
	Watches     WatchBackend
	WatchLimits WatchLimits
	// Limits bound the calls of clients.
	Limits Limits
	// Leader, when set, makes a node that does not lead hand calls on to the
	// leader. It must be nil on the server that handed on calls arrive at, so
	// that no call is handed on twice.
	Leader LeaderConns
	// Cluster tells which cluster the node belongs to, "" for none; nil is none.
	// Callers that expect another one are refused.
	Cluster func() string
	// Callers, when set, tells who calls: this is a cluster with certificates.
	Callers Callers
	// Certificates are checked again when they change, on the public server.
	Certificates *certs.Source
	// Log gets a line for every panic in a handler; nil is slog.Default.
	Log *slog.Logger
	// AuditAll writes a line about each write, also about the writes of workers.
	AuditAll bool
	// Metrics counts the calls; nil is a new one.
	Metrics *Metrics
	// Trace, when set, gets the calls of gRPC. Then there is no pipeline, so that it sees each
	// call.
	Trace stats.Handler
	// Observe, when set, runs around each call that is let in, also one that is handed on.
	Observe grpc.UnaryServerInterceptor
}

// Server is a gRPC server with the services of a node. Drain stops it.
type Server struct {
	*grpc.Server
	// Health is the public server's health service, serving from the start;
	// nil on the node-to-node server.
	Health *health.Server

	ending *ending
	local  localServices
}

// streamWorkers is how many goroutines of a server are kept for calls. A fresh
// goroutine grows its stack anew in every call, which took a seventh of a
// leader's time under reads; calls beyond these get a fresh one.
const streamWorkers = 512

// clientKeepalive + clientKeepaliveTimeout is how long a client may stand still or
// be gone until its calls end. Else a call that waits for work would be handed
// some, and nobody would do it.
const (
	clientKeepalive        = 5 * time.Second
	clientKeepaliveTimeout = 5 * time.Second
)

// NewServer makes a server. The caller serves it on a listener and drains it.
func NewServer(config ServerConfig) *Server {
	log := config.Log
	if log == nil {
		log = slog.Default()
	}
	if config.Metrics == nil {
		config.Metrics = NewMetrics()
	}
	calls := &calls{
		backend: config.Backend, cluster: config.Cluster, log: log,
		maxBytes: int64(config.Limits.Filled().RequestBytes),
	}
	if calls.cluster == nil {
		calls.cluster = func() string { return "" }
	}
	inner := []grpc.UnaryServerInterceptor{calls.expected, calls.limit, calls.room}
	calls.audit = &auditLog{logger: log.With("log", "audit"), all: config.AuditAll}
	if config.Callers != nil {
		calls.gate = &callerGate{callers: config.Callers, certificates: config.Certificates, fromNodes: config.Node != nil, denials: refusalLog{logger: log}}
		inner = append([]grpc.UnaryServerInterceptor{calls.gate.unary}, inner...)
	}
	cpu, ending := newCPUSlots(), newEnding()
	if config.Node == nil {
		inner = append(inner, newPageLimiter(cpu).wait)
	}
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
		grpc.InitialWindowSize(wire.StreamWindow),
		grpc.InitialConnWindowSize(wire.ConnWindow),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.ForceServerCodecV2(newPageCodec()),
		grpc.MaxHeaderListSize(64 << 10),
		grpc.InTapHandle(calls.tap),
		// Stopping waits for connections that have not finished HTTP/2's
		// handshake, and gRPC gives them two minutes.
		grpc.ConnectionTimeout(DefaultHandshakeTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: clientKeepalive, Timeout: clientKeepaliveTimeout}),
	}
	label := publicServer
	if config.Node != nil {
		label = nodeServer
		options = append(options, nodePings)
	}
	outer := []grpc.UnaryServerInterceptor{config.Metrics.unary(label), ending.unary, calls.status, calls.recover}
	streams := []grpc.StreamServerInterceptor{config.Metrics.stream(label), ending.stream, calls.expectedStream, knownOnly}
	if calls.gate != nil && config.Node == nil {
		options = append(options, grpc.Creds(clientCredentials{insecure.NewCredentials()}))
	}
	if calls.gate != nil {
		streams = append(streams, statusOfStream, calls.gate.stream)
	}
	for i := range streams[1:] {
		streams[1+i] = exceptPipeline(streams[1+i])
	}
	unary := append(outer, inner...)
	options = append(options, grpc.ChainUnaryInterceptor(unary...), grpc.ChainStreamInterceptor(streams...))
	if config.Trace != nil {
		options = append(options, grpc.StatsHandler(config.Trace))
	}

	server := &Server{Server: grpc.NewServer(options...), ending: ending, local: localServices{
		admit: calls.tap, unary: unary, streams: streams, byName: make(map[string]localService), methods: make(map[string]localMethod),
	}}
	if config.Trace == nil {
		pb.RegisterPipelineServer(server.Server, &pipelineService{local: &server.local, ending: ending, server: pipeline.NewServer(ending.waits)})
	}
	pb.RegisterRegistryServer(server, &registryService{backend: config.Backend, cpu: cpu})
	pb.RegisterAdminServer(server, &adminService{backend: config.Backend, sendWait: config.WatchLimits.filled().SendWait})
	if config.Watches != nil {
		pb.RegisterWatchesServer(server, newWatchService(config.Watches, config.WatchLimits.filled(), log, config.Metrics))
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

// knownOnly refuses messages of a stream that have fields which this node does not know.
func knownOnly(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	return handle(service, knownStream{stream})
}

type knownStream struct{ grpc.ServerStream }

// RecvMsg implements grpc.ServerStream.
func (s knownStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if refused := wire.CheckKnown(m.(proto.Message)); refused != nil {
		return wire.ErrorToStatus(refused)
	}
	return nil
}

// calls holds what every call of a server needs, whatever its method. Its
// interceptors run in the order status, recover, expected, limit, room, wait, forward, answer.
type calls struct {
	audit   *auditLog
	backend Backend
	cluster func() string
	log     *slog.Logger
	// gate is nil without certificates.
	gate *callerGate
	// bytesUnderWay is how many bytes all requests under way have, except small ones.
	bytesUnderWay atomic.Int64
	maxBytes      int64
}

// tap refuses calls before their request is read: calls over the limit, and calls
// without any credential.
func (c *calls) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if refused := tooManyCalls(ctx); refused != nil {
		return ctx, wire.ErrorToStatus(refused)
	}
	if c.gate != nil && !c.gate.fromNodes {
		return c.gate.tap(ctx, info)
	}
	return ctx, nil
}

// status turns whatever error comes out of a call into its wire form.
func (c *calls) status(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	answer, err := handle(ctx, request)
	if err != nil {
		return nil, wire.ErrorToStatus(err)
	}
	return answer, nil
}

// checkCluster refuses callers that expect another cluster.
func (c *calls) checkCluster(ctx context.Context) *registry.Error {
	expected, own := metadata.ValueFromIncomingContext(ctx, wire.ClusterKey), c.cluster()
	if len(expected) == 0 || own == "" || expected[0] == own {
		return nil
	}
	return registry.Errorf(registry.CodeOtherCluster, registry.Fields{}, "this node belongs to cluster %s, and the caller expects cluster %s: nothing was done",
		own, rules.CutText(expected[0], 64))
}

// expected lets calls through that are meant for this cluster.
func (c *calls) expected(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if refused := c.checkCluster(ctx); refused != nil {
		c.setTrailer(ctx, registry.AnswerInfo{})
		return nil, refused
	}
	return handle(ctx, request)
}

// expectedStream is expected for streams.
func (c *calls) expectedStream(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if refused := c.checkCluster(stream.Context()); refused != nil {
		return wire.ErrorToStatus(refused)
	}
	return handle(service, stream)
}

// recover keeps a panic from taking the node and all its other calls down.
func (c *calls) recover(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (answer any, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			c.log.Error("panic in a call", "method", info.FullMethod, "cause", fmt.Sprint(cause), "stack", string(debug.Stack()))
			answer, err = nil, registry.Errorf(registry.CodeInternal, registry.Fields{}, "%s panicked; the node's log says more", info.FullMethod)
		}
	}()
	return handle(ctx, request)
}

// limit refuses requests over the registry's size, spec A16, and requests with fields that
// this node does not know.
func (c *calls) limit(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if m, ok := request.(proto.Message); ok {
		refused := wire.CheckSize(m)
		if refused == nil {
			refused = wire.CheckKnown(m)
		}
		if refused != nil {
			c.setTrailer(ctx, registry.AnswerInfo{})
			return nil, refused
		}
	}
	return handle(ctx, request)
}

// A small request, such as a renewal, is not counted and never refused: the leader
// bounds how many writes wait.
const (
	smallRequest = 16 << 10
	retryHintMs  = 50
)

// room refuses large requests while the requests under way hold all the memory that
// they may have. That happens when the leader's disk stands still.
func (c *calls) room(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	m, ok := request.(proto.Message)
	if !ok {
		return handle(ctx, request)
	}
	size := int64(proto.Size(m))
	if size <= smallRequest {
		return handle(ctx, request)
	}
	defer c.bytesUnderWay.Add(-size)
	if all := c.bytesUnderWay.Add(size); all > c.maxBytes {
		c.setTrailer(ctx, registry.AnswerInfo{})
		return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(retryHintMs))},
			"the requests under way on this node have %d bytes, the limit is %d: nothing was done, try again after %d ms", all, c.maxBytes, retryHintMs)
	}
	return handle(ctx, request)
}

// waits tells that a call may wait for work.
func waits(request any) bool {
	m, ok := request.(interface{ GetWaitMs() uint64 })
	return ok && m.GetWaitMs() > 0
}

// answer puts the call's options into the context, and the answer info that the
// backend fills in into the trailer: of a success, an error and a panic alike.
func (c *calls) answer(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	call := wire.Calls[info.FullMethod]
	if call == nil {
		return handle(ctx, request)
	}
	var answered registry.AnswerInfo
	defer func() { c.setTrailer(ctx, answered) }()
	options := registry.CallOptions{Answer: &answered, Caller: callerOf(ctx), Author: wire.AuthorFrom(ctx)}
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
	case c.gate == nil && call.Roles == 0: // without certificates, whoever makes such a call acts as an operator
		c.audit.record(&registry.Caller{Name: options.Author + " (not verified)", Role: registry.RoleOperator}, request, info.FullMethod, err)
	}
	return response, err
}

// statusOfStream is status for streams.
func statusOfStream(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	err := handle(service, stream)
	var refusal *registry.Error
	if errors.As(err, &refusal) {
		return wire.ErrorToStatus(refusal)
	}
	return err
}

// setTrailer sends the answer info. If the backend was not called, it fills in the leader
// and the cluster.
func (c *calls) setTrailer(ctx context.Context, info registry.AnswerInfo) {
	if info.LeaderID == "" {
		info.LeaderID, info.LeaderAddr, _ = c.backend.Leader()
	}
	if info.ClusterID == "" {
		info.ClusterID = c.cluster()
	}
	// It fails only if the call has ended: its caller sees no trailer then.
	_ = grpc.SetTrailer(ctx, wire.AnswerTrailer(info))
}

// leveled is every request of a read.
type leveled interface{ GetReadLevel() pb.ReadLevel }
