package transport

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// seenCall is one call that a fakeBackend got.
type seenCall struct {
	method string
	args   []any
	read   registry.ReadLevel
	stamp  *registry.SessionStamp
	author string
}

// fakeBackend records its calls and answers each with a full value, the error
// it was given, or a panic.
type fakeBackend struct {
	id, addr string
	leads    bool
	info     registry.AnswerInfo

	mu    sync.Mutex
	err   error
	act   func(ctx context.Context)
	calls []seenCall
	// backup is what SaveBackup does.
	backup func(receive func(registry.BackupPart) error) error
}

var _ Backend = (*fakeBackend)(nil)

// reply is what every method of the fake does.
func reply[T any](f *fakeBackend, ctx context.Context, method string, args ...any) (T, error) {
	options := registry.OptionsFrom(ctx)
	f.mu.Lock()
	f.calls = append(f.calls, seenCall{method: method, args: args, read: options.ReadLevel, stamp: options.Session, author: options.Author})
	err, act := f.err, f.act
	f.mu.Unlock()
	if options.Answer != nil {
		*options.Answer = f.info
	}
	if act != nil {
		act(ctx)
	}
	if err != nil {
		var zero T
		return zero, err
	}
	return answerOf[T](), nil
}

// done is reply for methods that only fail or not.
func done(f *fakeBackend, ctx context.Context, method string, args ...any) error {
	_, err := reply[registry.Fence](f, ctx, method, args...)
	return err
}

// answerOf is what the fake answers where a T is wanted.
func answerOf[T any]() T { return wiretest.Full[T](31) }

func (f *fakeBackend) fail(err error) { f.set(err, nil) }

func (f *fakeBackend) set(err error, act func(ctx context.Context)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err, f.act = err, act
}

// taken returns the calls since the last time.
func (f *fakeBackend) taken() []seenCall {
	f.mu.Lock()
	defer f.mu.Unlock()
	calls := slices.Clone(f.calls)
	f.calls = nil
	return calls
}

func (f *fakeBackend) Leader() (string, string, bool) { return f.id, f.addr, f.leads }

func (f *fakeBackend) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	return reply[[]registry.OperationAnswer](f, ctx, "Batch", operations)
}

func (f *fakeBackend) DurabilityTier() registry.DurabilityTier {
	tier, _ := reply[registry.DurabilityTier](f, context.Background(), "DurabilityTier")
	return tier
}

func (f *fakeBackend) CreateToken(ctx context.Context, request registry.TokenRequest) (string, registry.Token, error) {
	token, err := reply[registry.Token](f, ctx, "CreateToken", request)
	return "secret", token, err
}

func (f *fakeBackend) SaveBackup(_ context.Context, receive func(registry.BackupPart) error) error {
	if f.backup == nil {
		return nil
	}
	return f.backup(receive)
}

// CurrentTerm, NodeStatus and StateHash make it a NodeBackend too.
func (f *fakeBackend) CurrentTerm() uint64 {
	term, _ := reply[uint64](f, context.Background(), "CurrentTerm")
	return term
}

func (f *fakeBackend) NodeStatus(ctx context.Context) (registry.NodeStatus, error) {
	return reply[registry.NodeStatus](f, ctx, "NodeStatus")
}

func (f *fakeBackend) ReadIndex(ctx context.Context) (uint64, error) {
	return reply[uint64](f, ctx, "ReadIndex")
}

func (f *fakeBackend) StateHash(ctx context.Context, index uint64) (string, error) {
	return reply[string](f, ctx, "StateHash", index)
}

// newFake is a backend that leads, or does not, and says so in its answers.
func newFake(id string, leads bool) *fakeBackend {
	f := &fakeBackend{id: id, addr: id + ".example:1", leads: leads, info: wiretest.Full[registry.AnswerInfo](uint64(len(id)))}
	f.info.LeaderID, f.info.LeaderAddr = f.id, f.addr
	return f
}

// serveConfig runs a server on loopback and returns where.
func serveConfig(t *testing.T, config ServerConfig) (*Server, string) {
	t.Helper()
	listener := sockettest.Listen(t)
	server := NewServer(config)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return server, listener.Addr().String()
}

// callTo connects to a server. Its calls carry the stamp or the read level,
// whichever their request has a field for, and leave their trailer.
type callTo struct {
	*grpc.ClientConn
	mu      sync.Mutex
	level   pb.ReadLevel
	stamp   *registry.SessionStamp
	trailer metadata.MD
}

func newCallTo(t *testing.T, addr string, options ...grpc.DialOption) *callTo {
	t.Helper()
	to := &callTo{}
	conn, err := grpc.NewClient("passthrough:///"+addr, append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDisableServiceConfig(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(wire.MaxMessageBytes)),
		// Windows that grow take what nobody reads: up to 16 MiB of it.
		grpc.WithStaticStreamWindowSize(64 << 10),
		grpc.WithContextDialer(sockettest.Dialer(t)),
		grpc.WithUnaryInterceptor(to.dress),
	}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	to.ClientConn = conn
	return to
}

func (c *callTo) dress(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	m := request.(proto.Message).ProtoReflect()
	fields := m.Descriptor().Fields()
	if field := fields.ByName("read_level"); field != nil && !m.Has(field) {
		m.Set(field, protoreflect.ValueOfEnum(c.level.Number()))
	}
	if field := fields.ByName("session"); field != nil && c.stamp != nil {
		m.Set(field, protoreflect.ValueOfMessage(wire.SessionStampToPB(*c.stamp).ProtoReflect()))
	}
	var trailer metadata.MD
	err := invoke(ctx, method, request, answer, conn, append(options, grpc.Trailer(&trailer))...)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trailer = trailer
	return err
}

// answered is the answer info of the last call.
func (c *callTo) answered(t *testing.T) registry.AnswerInfo {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := len(c.trailer[wire.AnswerKey]); got != 1 {
		t.Errorf("the trailer has %d answer infos", got)
	}
	info, ok := wire.AnswerFromTrailer(c.trailer)
	if !ok {
		t.Errorf("no answer info in the trailer %v", c.trailer)
	}
	return info
}

func (c *callTo) registry() pb.RegistryClient { return pb.NewRegistryClient(c) }
func (c *callTo) admin() pb.AdminClient       { return pb.NewAdminClient(c) }

// atLeader is a LeaderConns that always names the same leader.
type atLeader struct {
	conn grpc.ClientConnInterface
	err  error
}

func (atLeader) LeaderChanged() <-chan struct{} { return nil }
func (atLeader) LeaderSilence() time.Duration   { return 0 }

func (a atLeader) LeaderConn(context.Context) (grpc.ClientConnInterface, string, string, error) {
	return a.conn, "leader", "leader.example:1", a.err
}
