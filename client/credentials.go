package client

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
)

// TLSFiles holds the paths of the PEM files for [WithTLS].
type TLSFiles struct {
	// CA is the certificate of the cluster's CA.
	CA string
	// Cert and Key are the client certificate and its private key, for mTLS. Leave both empty to
	// authenticate with a token.
	Cert, Key string
}

// WithTLS enables TLS and verifies the nodes' certificates against the CA. Without it, connections
// are not encrypted. New connections use the current content of the files, so certificates can be
// rotated without a restart.
func WithTLS(files TLSFiles) Option {
	return func(o *options) { o.tls = &files }
}

// WithToken authenticates every call with a bearer token instead of a client certificate. It
// requires [WithTLS]: a token is never sent in plaintext.
func WithToken(token string) Option {
	return func(o *options) { o.token = &tokenSource{token: token} }
}

// WithTokenFile is like [WithToken], but reads the token from a file. The file is reread once a
// second and after a rejection, so the token can be rotated: a call or a watch that began with the
// old token is retried with the new one.
func WithTokenFile(path string) Option {
	return func(o *options) { o.token = &tokenSource{path: path} }
}

// WithEnvironment configures the client from the environment variables that the holdfast CLI reads.
// Unset variables have no effect.
//   - HOLDFAST_TLS_CA, HOLDFAST_TLS_CERT and HOLDFAST_TLS_KEY: see [WithTLS].
//   - HOLDFAST_TOKEN_FILE or, if that is unset, HOLDFAST_TOKEN: see [WithTokenFile] and
//     [WithToken].
//   - HOLDFAST_CLUSTER: see [WithCluster].
func WithEnvironment() Option {
	return func(o *options) {
		files := TLSFiles{CA: os.Getenv("HOLDFAST_TLS_CA"), Cert: os.Getenv("HOLDFAST_TLS_CERT"), Key: os.Getenv("HOLDFAST_TLS_KEY")}
		if files != (TLSFiles{}) {
			o.tls = &files
		}
		if path := os.Getenv("HOLDFAST_TOKEN_FILE"); path != "" {
			o.token = &tokenSource{path: path}
		} else if token := os.Getenv("HOLDFAST_TOKEN"); token != "" {
			o.token = &tokenSource{token: token}
		}
		o.cluster = cmp.Or(strings.TrimSpace(os.Getenv("HOLDFAST_CLUSTER")), o.cluster)
	}
}

// DefaultAddrs lists the addresses of `holdfast dev`, in the format of HOLDFAST_ADDRS.
const DefaultAddrs = "127.0.0.1:7400,127.0.0.1:7401,127.0.0.1:7402"

// credentials sets the transport credentials, and returns the gRPC options that authenticate calls.
func (o *options) credentials() ([]grpc.DialOption, error) {
	o.transport = insecure.NewCredentials()
	if o.tls != nil {
		source, err := certs.Open(certs.Files(*o.tls))
		if err != nil {
			return nil, invalid("tls", "%v", err)
		}
		source.Logger = o.logger
		o.transport = nodeTLS{credentials.NewTLS(source.ClientTLS()), source}
	}
	if o.token == nil {
		return nil, nil
	}
	o.token.logger = o.logger
	if err := o.token.read(); err != nil {
		return nil, err
	}
	return []grpc.DialOption{grpc.WithPerRPCCredentials(o.token)}, nil
}

// anonymous reports whether a secured cluster knows the client by stream tokens alone. Its probes would
// be rejected, and would raise an alert about unknown callers. Dial options, which disable the
// pipeline, may add a token.
func (o *options) anonymous() bool {
	return o.tls != nil && o.tls.Cert == "" && o.token == nil && o.pipeline
}

// nodeTLS builds a new TLS configuration for each connection, to pick up rotated files.
type nodeTLS struct {
	credentials.TransportCredentials // for the methods besides the handshake
	source                           *certs.Source
}

func (t nodeTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// The node would reject an expired certificate with only a TLS alert number.
	if ends := t.source.Expires(); time.Now().After(ends) {
		return nil, nil, fmt.Errorf("the client certificate or its CA expired on %s: replace the files, which are reloaded without a restart",
			ends.UTC().Format(time.DateTime+" UTC"))
	}
	return credentials.NewTLS(t.source.ClientTLS()).ClientHandshake(ctx, authority, conn)
}

func (t nodeTLS) Clone() credentials.TransportCredentials { return t }

const (
	// maxTokenBytes fits an ID token with many groups, within a node's limit on headers.
	maxTokenBytes = 48 << 10
	// tokenInterval is the minimum time between two reads of a token file whose token is accepted.
	tokenInterval = time.Second
)

// tokenSource adds a token to each call.
type tokenSource struct {
	path   string // "" for a token that does not change
	logger *slog.Logger

	mu     sync.Mutex
	token  string
	looked time.Time
}

// RequireTransportSecurity makes gRPC reject connections without TLS.
func (*tokenSource) RequireTransportSecurity() bool { return true }

func (t *tokenSource) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + t.current(tokenInterval)}, nil
}

// current returns the token, and first rereads a file that was last read maxAge ago or earlier.
// Without a source, it returns "".
func (t *tokenSource) current(maxAge time.Duration) string {
	if t == nil {
		return ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.path != "" && time.Since(t.looked) >= maxAge {
		if err := t.read(); err != nil {
			t.logger.Warn("failed to reload token file; keeping the previous token", "error", err)
		}
	}
	return t.token
}

// acrossRotation runs one attempt of a call, or one stream. Either keeps the token with which it
// began. If that is rejected and the file has another by then, the error becomes NoLeader, as it is
// for a connection with an outdated certificate. Both codes are definite, and every caller retries
// NoLeader. t may be nil.
func (t *tokenSource) acrossRotation(attempt func() *registry.Error) *registry.Error {
	sent := t.current(tokenInterval)
	failed := attempt()
	if failed == nil || failed.Code != registry.CodeUnauthenticated || t.current(0) == sent {
		return failed
	}
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the call began with a token that has since been replaced: retry it")
}

// read reads the file, if there is one, and checks the token.
func (t *tokenSource) read() error {
	text, source := t.token, "the token"
	if t.path != "" {
		t.looked = time.Now()
		raw, err := userinput.ReadFile(t.path, maxTokenBytes)
		if err != nil {
			return invalid("token", "cannot read token file: %v", err)
		}
		text, source = string(raw), "token file "+t.path
	}
	text = strings.TrimSpace(text)
	if fault := tokenFault(text); fault != "" {
		return invalid("token", "%s %s", source, fault)
	}
	t.token = text
	return nil
}

// tokenFault says why text cannot be a token, or returns "". A node would only report such a token
// as expired or revoked. The result never quotes the text, which is a secret.
func tokenFault(text string) string {
	const advice = ": give only the secret that `holdfast token create` printed"
	switch {
	case text == "":
		return "is empty" + advice
	case len(text) > maxTokenBytes:
		return fmt.Sprintf("is %d bytes, over the limit of %d", len(text), maxTokenBytes)
	case strings.Contains(text, "\n"):
		return fmt.Sprintf("has %d lines", 1+strings.Count(text, "\n")) + advice
	case strings.ContainsAny(text, `"'“”„‘’`):
		return "contains quotation marks" + advice
	case strings.HasPrefix(text, "$"):
		return "starts with $, but variables are not expanded here" + advice
	case strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "contains a space, or a character that is not printable ASCII" + advice
	}
	return ""
}
