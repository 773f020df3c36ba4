package config

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

// DefaultLogMaxAge keeps a quiet cluster, which rarely compacts its log, from storing deleted data forever.
const DefaultLogMaxAge = 24 * time.Hour

// Settings holds the values of the flags that [Bind] defines.
type Settings struct {
	// config receives the flags that are a field of it. The others need a conversion first.
	config node.Config
	// tls points to the values of the global TLS flags.
	tls *certs.Files
	// flags tells a setting that was given from one that has its default.
	flags *pflag.FlagSet

	configFile, peers, advertise, streamOrigins string
	oidcFile, httpHosts                         string
	join, insecure, pprof, fastElections        bool
	maxConnections, maxCalls                    uint32
	snapshotBytes, trailingBytes                byteSize
	stateQuota, requestBytes, uploadQuota       byteSize
	stepValueThreshold                          byteSize
}

// Names returns the names of all settings of a node, in display order. The TLS and logging settings
// are global flags, which [Bind] does not define.
func Names() []string { return slices.Clone(names) }

var names = []string{
	"id", "data-dir", "addr", "peers", "join", "advertise-addr", "http-addr", "http-hosts", "tls-ca", "tls-cert", "tls-key", "oidc-config", "insecure", "pprof", "log-level", "log-format", "audit-all",
	"heartbeat-timeout", "election-timeout", "leader-lease-timeout", "fast-elections",
	"snapshot-entries", "snapshot-bytes", "snapshot-interval", "trailing-logs", "trailing-bytes", "log-max-age", "state-quota", "append-limit",
	"max-connections", "max-calls", "request-bytes", "hold-format", "fencing-floor", "tzdata",
	"value-store", "value-grace", "upload-quota", "step-value-threshold", "stream-retention", "stream-origins",
}

// Bind defines the flags of a node in flags. tls holds the values of --tls-ca, --tls-cert and
// --tls-key, which all commands share.
func Bind(flags *pflag.FlagSet, tls *certs.Files) *Settings {
	s := &Settings{tls: tls, flags: flags}
	flags.StringVar(&s.configFile, "config", "", "YAML configuration `file`; flags and environment variables take precedence")
	flags.StringVar(&s.config.ID, "id", "", "`id` of this node, as listed in --peers")
	flags.StringVar(&s.config.DataDir, "data-dir", "", "data `directory` for the Raft log and snapshots")
	flags.StringVar(&s.config.Addr, "addr", "", "`address` to listen on for clients and peers")
	flags.StringVar(&s.peers, "peers", "", "initial `members` to bootstrap the cluster with, as comma-separated id=host:port")
	flags.BoolVar(&s.join, "join", false, "wait for \"cluster add\" to add this node to an existing cluster, unless --id is in --peers")
	flags.StringVar(&s.advertise, "advertise-addr", "", "with --join, the `address` at which other nodes reach this one (default --addr)")
	flags.StringVar(&s.config.HTTPAddr, "http-addr", "", "`address` to listen on for /healthz, /readyz, /metrics and /api/v1/ (default none)")
	flags.StringVar(&s.httpHosts, "http-hosts", "", HostsUsage)
	flags.BoolVar(&s.insecure, "insecure", false, "allow listening on non-loopback addresses without TLS")
	flags.StringVar(&s.oidcFile, "oidc-config", "", "YAML `file` that lists the identity providers with which people sign in (OpenID Connect)")
	flags.BoolVar(&s.pprof, "pprof", false, "serve Go runtime profiles on --http-addr under /debug/pprof/")
	flags.BoolVar(&s.config.AuditAll, "audit-all", false, "write an audit log line for every write, not only for operator writes and denied ones")

	defaults := cluster.Defaults()
	s.snapshotBytes, s.trailingBytes = byteSize(defaults.Limits.LogBytes), byteSize(defaults.Limits.TrailingBytes)
	flags.DurationVar(&s.config.Timing.Heartbeat, "heartbeat-timeout", defaults.Timing.Heartbeat, "how long a follower waits to hear from the leader before it starts an election")
	flags.DurationVar(&s.config.Timing.Election, "election-timeout", defaults.Timing.Election, "how long a candidate waits for votes before it starts a new election")
	flags.DurationVar(&s.config.Timing.LeaderLease, "leader-lease-timeout", defaults.Timing.LeaderLease, "how long a leader may go without contact with a quorum before it steps down")
	flags.BoolVar(&s.fastElections, "fast-elections", true, "replace a leader as soon as a majority has lost its connections to it, as after a crash; unless set, off if --heartbeat-timeout is above 1s")
	flags.Uint64Var(&s.config.SnapshotEntries, "snapshot-entries", defaults.SnapshotEntries, "take a snapshot after this many log `entries`; unless set, this grows with the state")
	flags.Var(&s.snapshotBytes, "snapshot-bytes", "take a snapshot after this many `bytes` of log, for example 256MiB; unless set, this grows with the state")
	flags.DurationVar(&s.config.SnapshotInterval, "snapshot-interval", defaults.SnapshotInterval, "how often to check whether --snapshot-entries has been reached")
	flags.Uint64Var(&s.config.TrailingLogs, "trailing-logs", defaults.TrailingLogs, "log `entries` to retain after a snapshot, so that lagging followers can catch up")
	flags.Var(&s.trailingBytes, "trailing-bytes", "maximum `bytes` of log to retain after a snapshot, for example 1GiB; unless this or --trailing-logs is set, the log also reaches back to the previous snapshot")
	flags.DurationVar(&s.config.Limits.LogMaxAge, "log-max-age", DefaultLogMaxAge, "how long deleted or rejected data may stay in the Raft log and in snapshots, or 0 for no limit")
	flags.Var(&s.stateQuota, "state-quota", "memory quota for the state in `bytes`, above which new jobs are rejected, for example 4GiB (default: a quarter of the memory)")
	flags.DurationVar(&s.config.Limits.Append, "append-limit", defaults.Limits.Append, "exit if a single log append stalls on disk for longer than this")
	s.requestBytes = transport.DefaultRequestBytes
	flags.Uint32Var(&s.maxConnections, "max-connections", transport.DefaultConnections, "maximum number of client `connections`; one caller may use half")
	flags.Uint32Var(&s.maxCalls, "max-calls", transport.DefaultCalls, "maximum number of in-flight `calls`; one caller may use half")
	flags.Var(&s.requestBytes, "request-bytes", "maximum decoded `bytes` of in-flight requests, for example 64MiB")
	flags.Uint32Var(&s.config.HoldFormat, "hold-format", 0, "do not upgrade the cluster beyond this storage `format`, so that a downgrade stays possible (default: no limit)")
	flags.Uint64Var(&s.config.FencingFloor, "fencing-floor", 0, "issue fencing tokens above this `number`, if an external store has seen higher ones than this cluster's")
	flags.StringVar(&s.config.TZData, "tzdata", "", "zoneinfo `directory` with newer time zones than the embedded ones, for example /usr/share/zoneinfo")
	flags.StringVar(&s.config.ValueStore, "value-store", "", "`location` of values over 1 MiB, the same for all nodes: a directory, or s3://BUCKET/PREFIX?endpoint=URL&region=REGION "+
		"(default DATA-DIR/values while the cluster has one member)")
	flags.DurationVar(&s.config.ValueGrace, "value-grace", values.DefaultGrace, "how long a large value is retained after its job was deleted, for the sake of backups")
	s.uploadQuota = values.DefaultUploadQuota
	flags.Var(&s.uploadQuota, "upload-quota", "maximum `bytes` of large values that one caller has uploaded and no job has used yet")
	s.stepValueThreshold = registry.MaxJSONBytes
	flags.Var(&s.stepValueThreshold, "step-value-threshold", "store step results of more than this many `bytes` in the value store instead of in memory, from 4KiB to 1MiB. "+
		"With --value-store, backups then need that store")
	flags.DurationVar(&s.config.StreamRetention, "stream-retention", cluster.DefaultStreamRetention, "how long output streams are retained after their job has finished")
	flags.StringVar(&s.streamOrigins, "stream-origins", "", OriginsUsage)

	own := slices.DeleteFunc(Names(), func(name string) bool {
		return strings.HasPrefix(name, "tls-") || name == "log-level" || name == "log-format"
	})
	FromEnv(flags, append([]string{"config"}, own...)...)
	FromFile(flags, own...)
	return s
}
