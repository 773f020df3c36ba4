package transport

import (
	"context"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// Callers resolves the bearer tokens of clients in a cluster that uses TLS.
type Callers interface {
	// TokenOf looks up a token by its secret in this node's state. It returns nil if there is none.
	TokenOf(secret string) *registry.Token
	// CatchUp blocks until this node knows every token created before the call. Errors: NotLeader,
	// NoLeader.
	CatchUp(ctx context.Context) error
}

// lastCallers is implemented by [Callers] that can authenticate requests about the node itself
// while there is no leader. The token may have been revoked since the last leader contact.
type lastCallers interface {
	LastTokenOf(secret string) *registry.Token
}

// personCallers is implemented by [Callers] that accept the ID tokens of people.
type personCallers interface {
	// TokenOfPerson has the leader store or renew the token for an ID token. stored is the present one,
	// or nil. The result is nil if the secret is no ID token.
	TokenOfPerson(ctx context.Context, secret string, stored *registry.Token) (*registry.Token, error)
}

// Metadata that carries credentials. A client sends a token. A forwarding node passes on the token,
// or else the name and role from the client's certificate.
const (
	tokenKey       = "authorization"
	tokenScheme    = "Bearer"
	certificateKey = "holdfast-certificate-bin"
)

// mayCall reports whether the caller's role allows the method. Methods that are not in
// [wire.Calls], such as reflection, require the operator role.
func mayCall(caller *registry.Caller, method string) bool {
	if call := wire.Calls[method]; call != nil {
		return call.Allows(caller)
	}
	return caller.Role == registry.RoleOperator
}

// isAboutNode reports whether a method only reads the node's own status. Backups do not qualify,
// because they contain the cluster's data.
func isAboutNode(method string) bool {
	call := wire.Calls[method]
	return call != nil && call.Local && !call.Write && !call.Stream
}

// authGate authenticates and authorizes calls.
type authGate struct {
	callers Callers
	// fromNodes is set on the internal server, where the forwarding node vouches for the
	// certificate.
	fromNodes bool
	denials   rejectionLog
	// certificates holds the currently trusted CAs.
	certificates *certs.Source
}

// isOpen reports whether a method needs no authentication. Only health checks do not.
func isOpen(method string) bool { return strings.HasPrefix(method, "/grpc.health.v1.") }

// admitsAnonymous reports whether a small request of a method is read without credentials. That of
// ReadStream may have a stream token.
func admitsAnonymous(method string) bool {
	return isOpen(method) || method == pb.Jobs_ReadStream_FullMethodName
}

// isFromNode reports whether a method is for peers, which have authenticated their connection.
func isFromNode(method string) bool {
	return strings.HasPrefix(method, "/"+pb.Node_ServiceDesc.ServiceName+"/")
}

// identify authenticates the caller. Errors: Unauthenticated, or NoLeader, which is retryable.
func (g *authGate) identify(ctx context.Context, aboutNode bool) (*registry.Caller, error) {
	if secret := tokenIn(ctx); secret != "" {
		return g.identifyToken(ctx, secret, aboutNode)
	}
	name, role := certificateIn(ctx, g.fromNodes)
	caller := &registry.Caller{Name: "certificate/" + name}
	if err := caller.Role.UnmarshalText([]byte(role)); name == "" || err != nil || !slices.Contains(certs.ClientRoles, role) {
		return nil, errAnonymous()
	}
	if conn := connOfCall(ctx); conn.shouldReconnect(g.certificates) && !conn.shown.Load().counts(g.certificates) {
		conn.leave()
		return nil, errReconnect()
	}
	return caller, nil
}

func (g *authGate) identifyToken(ctx context.Context, secret string, aboutNode bool) (*registry.Caller, error) {
	tokenOf := g.callers.TokenOf
	if last, ok := g.callers.(lastCallers); ok && aboutNode {
		tokenOf = last.LastTokenOf
	}
	token := tokenOf(secret)
	if token == nil {
		// The token may be newer than this node's state.
		if err := g.callers.CatchUp(ctx); err != nil {
			return nil, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "cannot verify the token right now: %v", err)
		}
		token = tokenOf(secret)
	}
	if people, ok := g.callers.(personCallers); ok && (token == nil || token.Person) {
		var err error
		if token, err = people.TokenOfPerson(ctx, secret, token); err != nil {
			return nil, err
		}
	}
	if token == nil {
		return nil, registry.Errorf(registry.CodeUnauthenticated, registry.Fields{}, "invalid token: it has expired, was revoked, or belongs to another cluster")
	}
	caller := rules.CallerWith(token)
	switch {
	case token.Person:
		caller.Name = token.Name
	case token.Role == registry.RoleSession:
		// The creator chooses the name, so qualify it to prevent impersonation.
		caller.Name = "session/" + token.MadeBy + "/" + token.Name
	default:
		caller.Name = "token/" + token.Name
	}
	return caller, nil
}

// errReconnect is returned when the caller's certificate is expiring or became invalid after the
// connection was opened. It is retryable, because the caller may have a new certificate.
func errReconnect() *registry.Error {
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{},
		"the certificate of this connection is expiring or its CA is no longer trusted: reconnect with a valid certificate")
}

func tokenIn(ctx context.Context) string {
	for _, value := range metadata.ValueFromIncomingContext(ctx, tokenKey) {
		// The scheme is case-insensitive, and several spaces may follow it (RFC 9110, section 11).
		if scheme, secret, ok := strings.Cut(value, " "); ok && strings.EqualFold(scheme, tokenScheme) {
			return strings.TrimLeft(secret, " ")
		}
	}
	return ""
}

// certificateIn returns the name and role in the caller's certificate, which TLS verified either
// here or on the forwarding node.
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

// CallerOfHTTP authenticates an HTTP request about the node itself, such as a metrics scrape.
func CallerOfHTTP(callers Callers, source *certs.Source, r *http.Request) (*registry.Caller, error) {
	return (&authGate{callers: callers, certificates: source}).identify(HTTPContext(r), true)
}

// tap rejects calls without credentials before their request is read.
func (g *authGate) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if name, _ := certificateIn(ctx, g.fromNodes); name == "" && len(info.Header[tokenKey]) == 0 && !admitsAnonymous(info.FullMethodName) {
		return nil, wire.ErrorToStatus(errAnonymous())
	}
	return ctx, nil
}

func errAnonymous() *registry.Error {
	return registry.Errorf(registry.CodeUnauthenticated, registry.Fields{},
		"authentication required: send a token, or a certificate with one of the roles %s", strings.Join(certs.ClientRoles, ", "))
}

// withForwardedCaller attaches the caller's identity to a forwarded call. The leader checks it again.
func withForwardedCaller(ctx context.Context) context.Context {
	ctx = wire.AppendAuthor(ctx, wire.AuthorFrom(ctx))
	if secret := tokenIn(ctx); secret != "" {
		return metadata.AppendToOutgoingContext(ctx, tokenKey, tokenScheme+" "+secret)
	}
	if name, role := certificateIn(ctx, false); name != "" {
		return metadata.AppendToOutgoingContext(ctx, certificateKey, role+" "+name)
	}
	return ctx
}

// check authenticates the caller and authorizes the method.
func (g *authGate) check(ctx context.Context, method string) (*registry.Caller, error) {
	caller, err := g.identify(ctx, isAboutNode(method))
	who := "unknown"
	if err == nil {
		connOfCall(ctx).authenticated()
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
		g.denials.log("call denied", who, remote, err)
	}
	return caller, err
}

// preflight checks a caller before its request is read. Unlike tap it may wait for the leader, since it
// runs in the call's own goroutine. g may be nil.
func (g *authGate) preflight(ctx context.Context, method string) *registry.Error {
	var err error
	switch pipelined := method == pb.Pipeline_Carry_FullMethodName; {
	case g == nil, isFromNode(method), pipelined && g.fromNodes:
	case isOpen(method):
		return errAnonymous() // a health check must not wait for the leader
	case pipelined, admitsAnonymous(method): // each call is authorized, and its denial logged, once it is read
		_, err = g.identify(ctx, pipelined)
		if err == nil {
			connOfCall(ctx).authenticated()
		}
	default:
		_, err = g.check(ctx, method)
	}
	if err != nil {
		return registry.AsError(err)
	}
	return nil
}

// recheckToken checks the token, if any, of a call that has waited. It uses the last known tokens, since
// the call handles the loss of the leader by itself. g may be nil.
func (g *authGate) recheckToken(ctx context.Context) error {
	if g == nil || tokenIn(ctx) == "" {
		return nil
	}
	_, err := g.identify(ctx, true)
	return err
}

func limitedTo(caller *registry.Caller) string {
	if !caller.Restricted() {
		return ""
	}
	return " with a token for the kinds " + rules.DescribeKinds(caller)
}

type callerKey struct{}

// unary is the interceptor for unary calls. It repeats the preflight, because a slow request can
// outlast its token.
func (g *authGate) unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if isOpen(info.FullMethod) || isFromNode(info.FullMethod) {
		return handle(ctx, request)
	}
	if read, ok := request.(*pb.ReadStreamRequest); ok && read.GetToken() != "" {
		// The state machine checks the token, and ignores the caller.
		end := connOfCall(ctx).beginTokenRead()
		answer, err := handle(ctx, request)
		end(err == nil)
		return answer, err
	}
	caller, err := g.check(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	return handle(context.WithValue(ctx, callerKey{}, caller), request)
}

// recheckCallers is how often the caller of an open stream is reauthenticated.
const recheckCallers = time.Second

// stream is the interceptor for streams. It closes a stream soon after its credentials become
// invalid.
func (g *authGate) stream(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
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
			// A backup cannot be resumed, so it is not interrupted for certificate rotation.
			if info.FullMethod != pb.Admin_SaveBackup_FullMethodName && connOfCall(ctx).shouldReconnect(g.certificates) {
				cancel(errReconnect())
				return
			}
			if err := g.recheckStream(ctx, info.FullMethod, caller); err != nil {
				cancel(err)
				return
			}
		}
	}()
	return handle(service, endingStream{stream, ctx})
}

// recheckStream returns why a caller's stream must end. The stream survives the loss of the leader.
func (g *authGate) recheckStream(ctx context.Context, method string, caller *registry.Caller) error {
	present, err := g.check(ctx, method)
	switch code := registry.CodeOf(err); {
	case code == registry.CodeUnauthenticated, code == registry.CodePermissionDenied:
		return err
	case err == nil && !reflect.DeepEqual(present, caller): // the leader's rules have renewed a person's token
		return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the role or the kinds of %s have changed: call again", caller.Name)
	}
	return nil
}

func callerOf(ctx context.Context) *registry.Caller {
	caller, _ := ctx.Value(callerKey{}).(*registry.Caller)
	return caller
}
