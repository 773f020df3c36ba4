package transport

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// Callers tells who calls a node whose clients need TLS.
type Callers interface {
	// TokenOf returns the token of a secret as this node knows it, nil for none.
	TokenOf(secret string) *registry.Token
	// CatchUp returns once this node knows every token that was made before the
	// call. Errors: NotLeader, NoLeader.
	CatchUp(ctx context.Context) error
}

// lastCallers are Callers that answer questions about the node itself without a leader
// too. The token may have been revoked since the node heard one.
type lastCallers interface {
	LastTokenOf(secret string) *registry.Token
}

// The metadata of a caller. A client sends a token; a node that hands a call on
// sends it too, or else the name and role of the client's certificate.
const (
	tokenKey       = "authorization"
	tokenPrefix    = "Bearer "
	certificateKey = "holdfast-certificate-bin"
)

// mayCall tells whether a caller may call a method at all. Those without a row, such as
// reflection, are for operators.
func mayCall(caller *registry.Caller, method string) bool {
	if call := wire.Calls[method]; call != nil {
		return call.Allows(caller)
	}
	return caller.Role == registry.RoleOperator
}

// isAboutNode tells whether a method asks a node about itself. A backup has the data of
// the cluster too.
func isAboutNode(method string) bool {
	call := wire.Calls[method]
	return call != nil && call.Local && !call.Write && !call.Stream
}

// callerGate finds out who calls, and refuses who may not.
type callerGate struct {
	callers Callers
	// fromNodes: the callers were identified by the node that hands their calls on.
	fromNodes bool
	denials   refusalLog
	// certificates has the CAs that count now.
	certificates *certs.Source
}

// open methods tell nobody anything.
func isOpen(method string) bool { return strings.HasPrefix(method, "/grpc.health.v1.") }

// identify returns who makes a call, or asks a node about itself. Errors: Unauthenticated,
// NoLeader, after which he may try again.
func (g *callerGate) identify(ctx context.Context, aboutNode bool) (*registry.Caller, error) {
	if secret := tokenIn(ctx); secret != "" {
		tokenOf := g.callers.TokenOf
		if last, ok := g.callers.(lastCallers); ok && aboutNode {
			tokenOf = last.LastTokenOf
		}
		token := tokenOf(secret)
		if token == nil {
			// It may have been made a moment ago.
			if err := g.callers.CatchUp(ctx); err != nil {
				return nil, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the token cannot be checked now: %v", err)
			}
			token = tokenOf(secret)
		}
		if token == nil {
			return nil, registry.Errorf(registry.CodeUnauthenticated, registry.Fields{}, "the token is not valid: it has ended, was revoked, or is of another cluster")
		}
		name := "token/" + token.Name
		if token.Role == registry.RoleSession {
			// Whoever made it chose its name.
			name = "session/" + token.MadeBy + "/" + token.Name
		}
		return &registry.Caller{Name: name, Role: token.Role, TokenID: token.ID, Kinds: token.Kinds, Scope: token.Scope}, nil
	}
	name, role := certificateIn(ctx, g.fromNodes)
	caller := &registry.Caller{Name: "certificate/" + name}
	if err := caller.Role.UnmarshalText([]byte(role)); name == "" || err != nil || caller.Role == registry.RoleSession {
		return nil, errAnonymous()
	}
	if conn := connOfCall(ctx); conn.shouldLeave(g.certificates) && !conn.shown.Load().counts(g.certificates) {
		conn.leave()
		return nil, errConnectAgain()
	}
	return caller, nil
}

// errConnectAgain is for a caller whose certificate has ended since his connection
// began. He may have a new one, so it is no final answer.
func errConnectAgain() *registry.Error {
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{},
		"the certificate with which this connection began ends, or its CA does not count any more: connect again, with a valid one")
}

func tokenIn(ctx context.Context) string {
	for _, value := range metadata.ValueFromIncomingContext(ctx, tokenKey) {
		if secret, ok := strings.CutPrefix(value, tokenPrefix); ok {
			return secret
		}
	}
	return ""
}

// certificateIn returns name and role of the caller's certificate, which TLS has
// checked, here or at the node that handed the call on.
func certificateIn(ctx context.Context, fromNodes bool) (name, role string) {
	if fromNodes {
		if values := metadata.ValueFromIncomingContext(ctx, certificateKey); len(values) == 1 {
			role, name, _ = strings.Cut(values[0], " ")
		}
		return name, role
	}
	p, _ := peer.FromContext(ctx)
	if p == nil {
		return "", ""
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.VerifiedChains) == 0 {
		return "", ""
	}
	subject, err := certs.SubjectOf(info.State.VerifiedChains[0][0])
	if err != nil {
		return "", ""
	}
	return subject.Name, subject.Role
}

// CallerOfHTTP identifies who asks a node about itself by HTTP.
func CallerOfHTTP(callers Callers, source *certs.Source, r *http.Request) (*registry.Caller, error) {
	return (&callerGate{callers: callers, certificates: source}).identify(HTTPContext(r), true)
}

// tap refuses calls without any credential before their request is read.
func (g *callerGate) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if name, _ := certificateIn(ctx, g.fromNodes); name == "" && len(info.Header[tokenKey]) == 0 && !isOpen(info.FullMethodName) {
		return nil, wire.ErrorToStatus(errAnonymous())
	}
	return ctx, nil
}

func errAnonymous() *registry.Error {
	return registry.Errorf(registry.CodeUnauthenticated, registry.Fields{},
		"this cluster wants to know who calls: send a token, or a certificate for an operator, observer or app")
}

// handOn adds who calls to a call that goes to the leader, which checks it again.
func handOn(ctx context.Context) context.Context {
	ctx = wire.AppendAuthor(ctx, wire.AuthorFrom(ctx))
	if secret := tokenIn(ctx); secret != "" {
		return metadata.AppendToOutgoingContext(ctx, tokenKey, tokenPrefix+secret)
	}
	if name, role := certificateIn(ctx, false); name != "" {
		return metadata.AppendToOutgoingContext(ctx, certificateKey, role+" "+name)
	}
	return ctx
}

// check identifies the caller and looks whether he may call the method.
func (g *callerGate) check(ctx context.Context, method string) (*registry.Caller, error) {
	caller, err := g.identify(ctx, isAboutNode(method))
	who := "unknown"
	if err == nil {
		if conn := connOfCall(ctx); conn != nil {
			conn.known.Store(true)
		}
		who = caller.Name
		if !mayCall(caller, method) {
			name := method[strings.LastIndexByte(method, '/')+1:]
			err = registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "%s has the role %s, which may not call %s%s", who, caller.Role, name, limitedTo(caller))
		}
	}
	if err != nil {
		var remote net.Addr
		if p, ok := peer.FromContext(ctx); ok {
			remote = p.Addr
		}
		g.denials.log("a call was denied", who, remote, err)
	}
	return caller, err
}

func limitedTo(caller *registry.Caller) string {
	if len(caller.Kinds) == 0 {
		return ""
	}
	return fmt.Sprintf(" with a token for the kinds %s", strings.Join(caller.Kinds, ", "))
}

type callerKey struct{}

// unary is the interceptor of calls.
func (g *callerGate) unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if isOpen(info.FullMethod) || strings.HasPrefix(info.FullMethod, "/"+pb.Node_ServiceDesc.ServiceName+"/") {
		return handle(ctx, request)
	}
	caller, err := g.check(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	return handle(context.WithValue(ctx, callerKey{}, caller), request)
}

// recheckCallers is how often the caller of a stream is checked again.
const recheckCallers = time.Second

// stream is the interceptor of streams. They end soon after their caller lost the
// right to them.
func (g *callerGate) stream(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if isOpen(info.FullMethod) {
		return handle(service, stream)
	}
	caller, err := g.check(stream.Context(), info.FullMethod)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(context.WithValue(stream.Context(), callerKey{}, caller))
	defer cancel(nil)
	go func() {
		ticker := time.NewTicker(recheckCallers)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			// A backup cannot go on where it stopped.
			if info.FullMethod != pb.Admin_SaveBackup_FullMethodName && connOfCall(ctx).shouldLeave(g.certificates) {
				cancel(errConnectAgain())
				return
			}
			if _, err := g.check(ctx, info.FullMethod); registry.CodeOf(err) == registry.CodeUnauthenticated {
				cancel(err)
				return
			}
		}
	}()
	return handle(service, endingStream{stream, ctx})
}

func callerOf(ctx context.Context) *registry.Caller {
	caller, _ := ctx.Value(callerKey{}).(*registry.Caller)
	return caller
}
