package embedded

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// Config configures a node. Only DataDir is required. The fields up to Settings are the flags of
// `holdfast serve`, and errors refer to them by those names, such as --data-dir.
type Config struct {
	// DataDir is created if it is missing. Only one node at a time can use it.
	DataDir string
	// ID names the node, and is "n1" by default. A data directory is bound to its ID.
	ID string
	// Peers lists the initial members of a cluster, as in "n1=10.0.0.1:7400,n2=10.0.0.2:7400,n3=10.0.0.3:7400".
	// It must be the same on all of them. Without Peers or Join, the node is a cluster of one.
	Peers string
	// Join makes the node wait until `holdfast cluster add` adds it to a running cluster.
	Join bool
	// Addr is where the node listens for clients and peers. The default is its entry in Peers. Without
	// either, the node opens no such port, and only [Node.Client] reaches it. "127.0.0.1:0" picks a free one.
	Addr string
	// HTTPAddr, if set, serves the console, the HTTP API, /metrics, /healthz and /readyz.
	HTTPAddr string
	// TLS names the CA and the node's certificate. Without it, whoever can connect has full access, so
	// the node listens only on loopback, unless Insecure declares the network trusted.
	TLS      client.TLSFiles
	Insecure bool
	// Settings holds any other flag by its name, as in {"state-quota": "512MiB"}, except for config, pprof,
	// log-level and log-format.
	Settings map[string]string

	// ClientOptions configure [Node.Client]. With TLS, they must give it a token, or the CA and a
	// certificate of its own, because a node's certificate has no client role.
	ClientOptions []client.Option
	// Logger is [slog.Default] if it is nil.
	Logger *slog.Logger
	// TracerProvider, if set, receives the node's spans.
	TracerProvider trace.TracerProvider
}

// alone reports whether the configuration is for a cluster of one.
func (c *Config) alone() bool { return c.Peers == "" && !c.Join }

// resolve validates the configuration with the rules of `holdfast serve`.
func (c Config) resolve() (node.Config, error) {
	if err := c.fixPaths(); err != nil {
		return node.Config{}, err
	}
	c.ID = cmp.Or(c.ID, "n1")
	if c.alone() {
		if strings.ContainsAny(c.ID, ",=") {
			return node.Config{}, fmt.Errorf("--id %q contains a comma or an equals sign", c.ID)
		}
		if _, err := rules.Address(c.Addr); err != nil {
			return node.Config{}, fmt.Errorf("--addr %w", err)
		}
		c.Peers = c.ID + "=" + dialable(c.Addr)
	}
	peers, err := node.ParsePeers(c.Peers)
	if err != nil && c.Peers != "" {
		return node.Config{}, fmt.Errorf("--peers: %w", err)
	}
	if i := slices.IndexFunc(peers, func(p node.Peer) bool { return p.ID == c.ID }); i >= 0 {
		c.Addr = cmp.Or(c.Addr, peers[i].Addr)
	} else if c.Addr == "" && c.Join {
		return node.Config{}, errors.New("a node that joins needs an address at which the others reach it: set Addr")
	} else if c.Addr == "" {
		c.Addr = peers[0].Addr // so that Resolve reports the ID, not the address
	}
	flags, tls := pflag.NewFlagSet("", pflag.ContinueOnError), certs.Files(c.TLS)
	settings := config.Bind(flags, &tls)
	values := map[string]string{
		"data-dir": c.DataDir, "id": c.ID, "peers": c.Peers, "join": strconv.FormatBool(c.Join), "addr": c.Addr, "http-addr": c.HTTPAddr, "insecure": strconv.FormatBool(c.Insecure),
	}
	for name, value := range c.Settings {
		if _, isField := values[name]; isField || name == "config" || name == "pprof" || flags.Lookup(name) == nil {
			return node.Config{}, fmt.Errorf("%q is not a key of Settings: it is a field of Config, only for `holdfast serve`, or not among the flags in `holdfast serve --help`", name)
		}
		values[name] = value
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if err := flags.Set(name, values[name]); err != nil {
			return node.Config{}, err
		}
	}
	resolved, err := settings.Resolve()
	if err == nil && tls != (certs.Files{}) && len(c.ClientOptions) == 0 {
		err = errors.New("with TLS, ClientOptions must hold the client's credentials: use client.WithTokenFile or client.WithTLS")
	}
	resolved.Logger, resolved.Tracing, resolved.Version, resolved.Settings = cmp.Or(c.Logger, slog.Default()), c.TracerProvider, version(), values
	return resolved, err
}

// fixPaths makes paths absolute, because the application may change its working directory.
func (c *Config) fixPaths() (err error) {
	if typo, _ := userinput.Typo(c.DataDir); typo != "" {
		if _, err := os.Stat(c.DataDir); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("--data-dir %q: %s; use the full path, or create the directory first if you mean this name literally", c.DataDir, typo)
		}
	}
	tzdata := c.Settings["tzdata"]
	for _, path := range []*string{&c.DataDir, &c.TLS.CA, &c.TLS.Cert, &c.TLS.Key, &tzdata} {
		if *path != "" && err == nil {
			*path, err = filepath.Abs(*path)
		}
	}
	if tzdata != "" {
		c.Settings = maps.Clone(c.Settings)
		c.Settings["tzdata"] = tzdata
	}
	return err
}

// dialable replaces the wildcard host of a listen address by loopback.
func dialable(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}

// version returns Holdfast's version, not the application's.
func version() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range append([]*debug.Module{&info.Main}, info.Deps...) {
			if module.Path == "github.com/holdfast-registry/holdfast" && module.Version != "" {
				return module.Version
			}
		}
	}
	return "unknown"
}
