package client

import (
	"cmp"
	"context"
	"fmt"
	"io"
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
)

// TLSFiles are the paths of PEM files.
type TLSFiles struct {
	// CA has the certificate of the cluster's CA.
	CA string
	// Cert and Key are the client's own certificate and its key. Leave both empty
	// if the client has a token.
	Cert, Key string
}

// WithTLS makes the client call nodes that have certificates, and check these.
// Without it nothing is encrypted. New connections use the files as they are
// then, so a certificate can be renewed while the program runs.
func WithTLS(files TLSFiles) Option {
	return func(o *options) { o.tls = &files }
}

// WithToken makes the client show a token with each call, in place of a
// certificate of its own. It needs WithTLS: a token is never sent in the open.
func WithToken(token string) Option {
	return func(o *options) { o.token = &tokenSource{token: token} }
}

// WithTokenFile is WithToken with the content of a file. The file is read again
// while the program runs, so a token can be replaced before it ends.
func WithTokenFile(path string) Option {
	return func(o *options) { o.token = &tokenSource{path: path} }
}

// WithEnvironment does what WithTLS, WithTokenFile, WithToken and WithCluster
// do, with the variables that the holdfast program reads too: HOLDFAST_TLS_CA,
// HOLDFAST_TLS_CERT, HOLDFAST_TLS_KEY, HOLDFAST_TOKEN_FILE, if there is no such
// file HOLDFAST_TOKEN, and HOLDFAST_CLUSTER. What is not set changes nothing.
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
		o.cluster = cmp.Or(os.Getenv("HOLDFAST_CLUSTER"), o.cluster)
	}
}

// DefaultAddrs are the addresses of `holdfast dev`, in the form of
// HOLDFAST_ADDRS.
const DefaultAddrs = "127.0.0.1:7400,127.0.0.1:7401,127.0.0.1:7402"

// credentials sets how connections are secured, and returns the gRPC options for who the
// client is.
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

// nodeTLS makes a TLS configuration for each connection, so that changed files
// count.
type nodeTLS struct {
	credentials.TransportCredentials // for the methods besides the handshake
	source                           *certs.Source
}

func (t nodeTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// The refusal of the node would have only the number of a TLS alert.
	if ends := t.source.Expires(); time.Now().After(ends) {
		return nil, nil, fmt.Errorf("the certificate of this client, or its CA, has ended on %s: put a new one into the same files, and it is used at once",
			ends.UTC().Format(time.DateTime+" UTC"))
	}
	return credentials.NewTLS(t.source.ClientTLS()).ClientHandshake(ctx, authority, conn)
}

func (t nodeTLS) Clone() credentials.TransportCredentials { return t }

const (
	// maxTokenBytes is far more than a token has.
	maxTokenBytes = 4096
	// tokenInterval is how often the file of a token is read at most.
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

// RequireTransportSecurity makes gRPC refuse connections without TLS.
func (*tokenSource) RequireTransportSecurity() bool { return true }

func (t *tokenSource) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.path != "" && time.Since(t.looked) >= tokenInterval {
		if err := t.read(); err != nil {
			t.logger.Warn("the earlier token stays in use", "error", err)
		}
	}
	return map[string]string{"authorization": "Bearer " + t.token}, nil
}

// read reads the file, if there is one, and checks the token.
func (t *tokenSource) read() error {
	next := t.token
	if t.path != "" {
		t.looked = time.Now()
		f, err := os.Open(t.path)
		if err != nil {
			return invalid("token", "the file of the token: %v", err)
		}
		defer f.Close()
		raw, err := io.ReadAll(io.LimitReader(f, maxTokenBytes+1))
		if err != nil {
			return invalid("token", "the file of the token: %v", err)
		}
		next = strings.TrimSpace(string(raw))
	}
	if next == "" || len(next) > maxTokenBytes || strings.ContainsFunc(next, func(r rune) bool { return r <= ' ' || r > '~' }) {
		if t.path != "" {
			return invalid("token", "%s holds no token: that is one word of letters, digits and signs", t.path)
		}
		return invalid("token", "the token is not one word of letters, digits and signs")
	}
	t.token = next
	return nil
}
