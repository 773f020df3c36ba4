package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

type serveFlags struct {
	configFile                         string
	id, dataDir, addr, httpAddr, peers string
	advertise                          string
	join, insecure, pprof, auditAll    bool
	// tls are the global flags, which a node takes too.
	tls *certs.Files

	heartbeat, election, leaderLease time.Duration
	snapshotEntries, trailingLogs    uint64
	snapshotBytes, trailingBytes     byteSize
	stateQuota                       byteSize
	snapshotInterval, appendLimit    time.Duration
	holdFormat                       uint32
	fencingFloor                     uint64
	maxConnections, maxCalls         uint32
	requestBytes                     byteSize
}

// settingNames are the settings of a node, in the order in which they are
// shown. Each is a flag, a variable and a key of the configuration file.
var settingNames = []string{
	"id", "data-dir", "addr", "peers", "join", "advertise-addr", "http-addr", "tls-ca", "tls-cert", "tls-key", "insecure", "pprof", "log-level", "log-format", "audit-all",
	"heartbeat-timeout", "election-timeout", "leader-lease-timeout",
	"snapshot-entries", "snapshot-bytes", "snapshot-interval", "trailing-logs", "trailing-bytes", "state-quota", "append-limit",
	"max-connections", "max-calls", "request-bytes", "hold-format", "fencing-floor",
}

// bind adds the flags to a command.
func (f *serveFlags) bind(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.configFile, "config", "", "the YAML `file` for what neither a flag nor a variable gives")
	flags.StringVar(&f.id, "id", "", "this node's `id`, one of --peers")
	flags.StringVar(&f.dataDir, "data-dir", "", "the `folder` that holds this node's log and snapshots")
	flags.StringVar(&f.addr, "addr", "", "the `address` to bind for clients and other nodes")
	flags.StringVar(&f.peers, "peers", "", "all `nodes` of the new cluster as id=host:port, with commas between them")
	flags.BoolVar(&f.join, "join", false, "wait to be let into a running cluster by cluster add, unless the id is one of --peers")
	flags.StringVar(&f.advertise, "advertise-addr", "", "with --join, the `address` that the others reach this node at (default --addr)")
	flags.StringVar(&f.httpAddr, "http-addr", "", "the `address` to bind for /healthz, /readyz, /metrics and /api/v1/ (default none)")
	flags.BoolVar(&f.insecure, "insecure", false, "bind other than loopback addresses without certificates")
	flags.BoolVar(&f.pprof, "pprof", false, "serve Go's profiles on --http-addr under /debug/pprof/")
	flags.BoolVar(&f.auditAll, "audit-all", false, "log who wrote what for each write, not only for those of operators and for those without the right to it")

	defaults := cluster.Defaults()
	f.snapshotBytes, f.trailingBytes = byteSize(defaults.Limits.LogBytes), byteSize(defaults.Limits.TrailingBytes)
	flags.DurationVar(&f.heartbeat, "heartbeat-timeout", defaults.Timing.Heartbeat, "how long a follower waits for its leader before it stands for election")
	flags.DurationVar(&f.election, "election-timeout", defaults.Timing.Election, "how long an election may take")
	flags.DurationVar(&f.leaderLease, "leader-lease-timeout", defaults.Timing.LeaderLease, "how long a leader goes on without hearing from a majority")
	flags.Uint64Var(&f.snapshotEntries, "snapshot-entries", defaults.SnapshotEntries, "after how many log `entries` a snapshot is taken")
	flags.Var(&f.snapshotBytes, "snapshot-bytes", "after how many `bytes` of log a snapshot is taken, for example 256MiB")
	flags.DurationVar(&f.snapshotInterval, "snapshot-interval", defaults.SnapshotInterval, "how often the number of entries is looked at")
	flags.Uint64Var(&f.trailingLogs, "trailing-logs", defaults.TrailingLogs, "how many `entries` stay in the log behind a snapshot, for followers that are behind")
	flags.Var(&f.trailingBytes, "trailing-bytes", "how many `bytes` of log stay behind a snapshot at most, for example 1GiB")
	flags.Var(&f.stateQuota, "state-quota", "how many `bytes` of memory the state may take before new processes, events and grants are refused, for example 4GiB (default: a quarter of the memory)")
	flags.DurationVar(&f.appendLimit, "append-limit", defaults.Limits.Append, "how long the disk may take for one append to the log before the node ends itself")
	f.requestBytes = transport.DefaultRequestBytes
	flags.Uint32Var(&f.maxConnections, "max-connections", transport.DefaultConnections, "how many `connections` clients may have, half of them for one caller")
	flags.Uint32Var(&f.maxCalls, "max-calls", transport.DefaultCalls, "how many `calls` may be under way, half of them for one caller")
	flags.Var(&f.requestBytes, "request-bytes", "how many `bytes` the requests under way may have, for example 64MiB")
	flags.Uint32Var(&f.holdFormat, "hold-format", 0, "do not let the cluster go beyond this `format`, so that the older version can still be run (default: no limit)")
	flags.Uint64Var(&f.fencingFloor, "fencing-floor", 0, "a `number` above which fencing tokens go on, if an outside store has seen greater ones than this cluster gave")

	own := []string{"id", "data-dir", "addr", "peers", "join", "advertise-addr", "http-addr", "insecure", "pprof", "audit-all", "heartbeat-timeout", "election-timeout",
		"leader-lease-timeout", "snapshot-entries", "snapshot-bytes", "snapshot-interval", "trailing-logs", "trailing-bytes", "state-quota", "append-limit",
		"max-connections", "max-calls", "request-bytes", "hold-format", "fencing-floor"}
	fromEnv(flags, append([]string{"config"}, own...)...)
	fromFile(flags, own...)
	require(cmd, "id", "data-dir", "addr")
}

// config checks the settings.
func (f *serveFlags) config() (node.Config, error) {
	if err := f.checkTLS(); err != nil {
		return node.Config{}, err
	}
	secure := *f.tls != (certs.Files{})
	if err := checkBind("--addr", &f.addr, secure || f.insecure); err != nil {
		return node.Config{}, err
	}
	if f.httpAddr != "" {
		if err := checkBind("--http-addr", &f.httpAddr, secure || f.insecure); err != nil {
			return node.Config{}, err
		}
	}
	peers, advertise, err := f.membership()
	if err != nil {
		return node.Config{}, err
	}
	if f.pprof && f.httpAddr == "" {
		return node.Config{}, wrongUsage("--pprof", "--pprof needs an address to serve on: give --http-addr too")
	}
	if f.holdFormat > fsm.NewestFormat {
		return node.Config{}, wrongUsage("--hold-format", "--hold-format is %d, and this version reads formats up to %d: leave the flag out", f.holdFormat, fsm.NewestFormat)
	}
	if err := f.checkTunables(); err != nil {
		return node.Config{}, err
	}
	return node.Config{
		ID: f.id, DataDir: f.dataDir, Addr: f.addr, HTTPAddr: f.httpAddr, Pprof: f.pprof, AuditAll: f.auditAll, TLS: *f.tls, Peers: peers, Advertise: advertise, FencingFloor: f.fencingFloor,
		Timing:          cluster.Timing{Heartbeat: f.heartbeat, Election: f.election, LeaderLease: f.leaderLease},
		SnapshotEntries: f.snapshotEntries, SnapshotInterval: f.snapshotInterval, TrailingLogs: max(f.trailingLogs, minTrailingLogs),
		Limits:       cluster.Limits{Append: f.appendLimit, LogBytes: uint64(f.snapshotBytes), TrailingBytes: uint64(f.trailingBytes), StateBytes: uint64(f.stateQuota)},
		ClientLimits: transport.Limits{Connections: int(f.maxConnections), Calls: int(f.maxCalls), RequestBytes: uint64(f.requestBytes)},
		Version:      currentVersion().Version, HoldFormat: f.holdFormat,
	}, nil
}

// checkTLS reads the certificates, so that what is wrong with them is said before
// anything starts.
func (f *serveFlags) checkTLS() error {
	if *f.tls == (certs.Files{}) {
		return nil
	}
	files := []struct{ flag, path string }{{"--tls-ca", f.tls.CA}, {"--tls-cert", f.tls.Cert}, {"--tls-key", f.tls.Key}}
	var given string
	var missing []string
	for _, file := range files {
		if file.path == "" {
			missing = append(missing, file.flag)
		} else if given == "" {
			given = file.flag
		}
	}
	if len(missing) > 0 {
		return wrongUsage(given, "a node needs all of --tls-ca, --tls-cert and --tls-key, or none of them: give %s too", listed(missing))
	}
	_, err := certs.OpenNode(*f.tls, f.id)
	if foreign := new(certs.ForeignError); errors.As(err, &foreign) {
		return wrongUsage("--tls-cert", "%v", err)
	}
	for _, file := range files {
		// Its errors begin with the file, or are those of the system about it.
		var system *fs.PathError
		if err != nil && (errors.As(err, &system) && system.Path == file.path || strings.HasPrefix(err.Error(), file.path)) {
			return passingTrouble(file.flag, "%v", err)
		}
	}
	if err != nil {
		return passingTrouble("--tls-cert", "%v", err)
	}
	return nil
}

// membership checks how the node gets into a cluster: as one of the first, or
// by joining later. With both --peers and --join the id decides, so that one
// command serves nodes that are numbered through, as in a Kubernetes StatefulSet.
func (f *serveFlags) membership() (peers []node.Peer, advertise string, err error) {
	switch {
	case !f.join && f.peers == "":
		return nil, "", wrongUsage("--peers", "--peers must list all nodes of the new cluster, or --join must say that this node waits to be let into a running one")
	case !f.join && f.advertise != "":
		return nil, "", wrongUsage("--advertise-addr", "--advertise-addr goes with --join: without it, this node's entry in --peers is how others reach it")
	case f.peers != "":
		if peers, err = node.ParsePeers(f.peers); err != nil {
			return nil, "", badFlag("--peers", err)
		}
	}
	for _, peer := range peers {
		if peer.ID == f.id {
			return peers, "", nil
		}
	}
	if !f.join {
		return nil, "", wrongUsage("--id", "--id %s is none of --peers %s: add --join if it waits to be let into a running cluster", f.id, f.peers)
	}
	return nil, f.advertised(), checkReachable(f.advertised())
}

func (f *serveFlags) advertised() string {
	if f.advertise != "" {
		return f.advertise
	}
	return f.addr
}

// checkReachable refuses addresses that can be bound but not dialed.
func checkReachable(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); err == nil && host != "" && port != "" && port != "0" && (ip == nil || !ip.IsUnspecified()) {
		return nil
	}
	return wrongUsage("--advertise-addr", "the others cannot reach this node at %q: give them an address with --advertise-addr, for example 10.0.0.4:7400", addr)
}

// maxFencingFloor keeps fencing tokens below 2^53, up to which all programs
// read JSON numbers exactly.
const maxFencingFloor = 1<<53 - 1<<50

// minTrailingLogs is several times what a leader sends at once. With fewer entries behind
// a snapshot, a follower whose last answer was lost could be sent one from before the end
// of its log, and raft 1.7.3 does not outlive that.
const minTrailingLogs = 64

// minBytes is less than any log or state takes: such a number lacks its unit.
const minBytes = 1024

// minTimeout is the shortest timeout that raft accepts.
const minTimeout = 5 * time.Millisecond

// checkTunables refuses what raft would refuse, and zeros, which would mean the
// defaults.
func (f *serveFlags) checkTunables() error {
	for _, d := range []struct {
		flag  string
		value time.Duration
	}{
		{"--heartbeat-timeout", f.heartbeat}, {"--election-timeout", f.election}, {"--leader-lease-timeout", f.leaderLease},
		{"--snapshot-interval", f.snapshotInterval}, {"--append-limit", f.appendLimit},
	} {
		if d.value < minTimeout {
			return wrongUsage(d.flag, "%s %v is too short: at least %v, for example 1s", d.flag, d.value, minTimeout)
		}
	}
	for _, n := range []struct {
		flag  string
		value uint64
	}{{"--snapshot-entries", f.snapshotEntries}, {"--snapshot-bytes", uint64(f.snapshotBytes)}, {"--trailing-logs", f.trailingLogs}, {"--trailing-bytes", uint64(f.trailingBytes)},
		{"--max-connections", uint64(f.maxConnections)}, {"--max-calls", uint64(f.maxCalls)},
	} {
		if n.value == 0 {
			return wrongUsage(n.flag, "%s must be at least 1", n.flag)
		}
	}
	for _, size := range []struct {
		flag  string
		value byteSize
	}{{"--snapshot-bytes", f.snapshotBytes}, {"--trailing-bytes", f.trailingBytes}, {"--state-quota", f.stateQuota}} {
		if size.value > 0 && size.value < minBytes {
			return wrongUsage(size.flag, "%s is %d bytes: did you mean %dMiB, or %dGiB?", size.flag, size.value, size.value, size.value)
		}
	}
	switch {
	case f.requestBytes < registry.MaxRequestBytes:
		return wrongUsage("--request-bytes", "--request-bytes %v is less than one request may have, which is %d", &f.requestBytes, registry.MaxRequestBytes)
	case f.fencingFloor > maxFencingFloor:
		return wrongUsage("--fencing-floor", "--fencing-floor %d is more than %d: programs that read JSON could not tell the tokens apart", f.fencingFloor, uint64(maxFencingFloor))
	case f.election < f.heartbeat:
		return wrongUsage("--election-timeout", "--election-timeout %v is shorter than --heartbeat-timeout %v: "+
			"a candidate must wait for votes for at least as long as a follower waits for its leader", f.election, f.heartbeat)
	case f.leaderLease > f.heartbeat:
		return wrongUsage("--leader-lease-timeout", "--leader-lease-timeout %v is longer than --heartbeat-timeout %v: "+
			"a leader that was cut off would still lead when the others have elected another", f.leaderLease, f.heartbeat)
	case f.appendLimit < f.heartbeat:
		return wrongUsage("--append-limit", "--append-limit %v is shorter than --heartbeat-timeout %v: "+
			"a node would end itself for a hiccup of its disk that is shorter than what its followers bear", f.appendLimit, f.heartbeat)
	}
	return nil
}

// byteSize is a number of bytes, written like 256MiB or as a number.
type byteSize uint64

var byteUnits = []struct {
	suffix string
	factor uint64
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"B", 1}, {"", 1}}

// String uses the largest unit that divides the number.
func (b *byteSize) String() string {
	for _, unit := range byteUnits[:4] {
		if n := uint64(*b); n > 0 && n%unit.factor == 0 {
			return number(n/unit.factor) + unit.suffix
		}
	}
	return number(uint64(*b))
}

// Set also reads 4Gi and 4gib. 4G and 4GB are refused: they are ten to the ninth for some
// and two to the thirtieth for others.
func (b *byteSize) Set(text string) error {
	written := strings.ToLower(strings.Join(strings.Fields(text), ""))
	digits := strings.TrimRight(written, "abcdefghijklmnopqrstuvwxyz")
	suffix := strings.TrimSuffix(written[len(digits):], "b")
	for _, unit := range byteUnits {
		known := strings.TrimSuffix(strings.ToLower(unit.suffix), "b")
		if suffix != known && suffix+"i" != known {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 64)
		if err == nil && suffix == known && n <= math.MaxUint64/unit.factor {
			*b = byteSize(n * unit.factor)
			return nil
		}
		if part, err := strconv.ParseFloat(digits, 64); err == nil && part > 0 && part < 1<<20 {
			meant := byteSize(part * float64(unit.factor))
			return fmt.Errorf("%q is no number of bytes: write %v", text, &meant)
		}
		break
	}
	return fmt.Errorf("%q is no number of bytes, for example 268435456 or 256MiB", text)
}

func (b *byteSize) Type() string { return kindBytes }
