package config

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

// Resolve validates the settings and converts them to the configuration of a node. It reads the TLS
// files, if there are any. The caller adds what is not a setting, such as the logger and the version.
func (s *Settings) Resolve() (node.Config, error) {
	switch typos := s.typos(); {
	case s.config.ID == "":
		return node.Config{}, Invalid("--id", "--id is empty: name this node, for example n1")
	case s.config.DataDir == "":
		return node.Config{}, Invalid("--data-dir", "--data-dir is empty: name a directory, for example /var/lib/holdfast")
	case len(typos) > 0 && !s.hasData():
		return node.Config{}, typos[0]
	}
	if err := s.checkTLS(); err != nil {
		return node.Config{}, err
	}
	secure := *s.tls != (certs.Files{})
	if err := checkBind("--addr", &s.config.Addr, secure || s.insecure); err != nil {
		return node.Config{}, err
	}
	if s.config.HTTPAddr != "" {
		if err := checkBind("--http-addr", &s.config.HTTPAddr, secure || s.insecure); err != nil {
			return node.Config{}, err
		}
	}
	peers, advertise, err := s.membership()
	if err != nil {
		return node.Config{}, err
	}
	if s.pprof && s.config.HTTPAddr == "" {
		return node.Config{}, Invalid("--pprof", "--pprof requires --http-addr")
	}
	if s.config.HoldFormat > fsm.NewestFormat {
		return node.Config{}, Invalid("--hold-format", "--hold-format is %d, but this version supports formats only up to %d: remove the flag", s.config.HoldFormat, fsm.NewestFormat)
	}
	if held := s.config.HoldFormat; held != 0 && held < fsm.OldestServedFormat {
		return node.Config{}, Invalid("--hold-format", "--hold-format is %d, but this version serves only format %d or newer: finalize the held upgrade with the former binary first, or remove the flag and stop all nodes for this upgrade",
			held, fsm.OldestServedFormat)
	}
	if err := cmp.Or(s.checkTZData(), s.checkTunables()); err != nil {
		return node.Config{}, err
	}
	if s.config.ValueStore != "" {
		if _, err := OpenValueStore("--value-store", s.config.ValueStore); err != nil {
			return node.Config{}, err
		}
	}
	origins, err := ParseOrigins(s.streamOrigins)
	if err != nil {
		return node.Config{}, err
	}
	if len(origins) > 0 && s.config.HTTPAddr == "" {
		return node.Config{}, Invalid("--stream-origins", "--stream-origins requires --http-addr")
	}
	config := s.config
	if config.HTTPHosts, err = ParseHosts(s.httpHosts); err != nil {
		return node.Config{}, err
	}
	if config.Issuers, err = s.readIssuers(secure); err != nil {
		return node.Config{}, err
	}
	config.TLS, config.Peers, config.Advertise, config.StreamOrigins = *s.tls, peers, advertise, origins
	config.TrailingLogs = max(config.TrailingLogs, rules.MinTrailingLogs)
	config.Limits.LogBytes = uint64(s.snapshotBytes)
	config.Limits.TrailingBytes = uint64(s.trailingBytes)
	s.unsetDefaults(&config)
	if !s.flags.Changed("fast-elections") {
		// The flag gets the effective value, which "config show" prints.
		s.fastElections = config.Timing.Heartbeat <= cluster.Defaults().Timing.Heartbeat
	}
	config.Timing.FastElections = new(s.fastElections)
	config.Limits.StateBytes = uint64(s.stateQuota)
	config.UploadQuota = uint64(s.uploadQuota)
	if s.stepValueThreshold < registry.MaxJSONBytes {
		if len(peers) > 1 && config.ValueStore == "" {
			return node.Config{}, Invalid("--step-value-threshold", "--step-value-threshold requires --value-store in a cluster of several nodes")
		}
		config.StepValueThreshold = int(s.stepValueThreshold)
	}
	config.ClientLimits = transport.Limits{Connections: int(s.maxConnections), Calls: int(s.maxCalls), RequestBytes: uint64(s.requestBytes)}
	return config, nil
}

// unsetDefaults clears the settings of log compaction that the operator did not give. A node scales
// those with its state, and takes the others literally, even if they equal the default.
func (s *Settings) unsetDefaults(config *node.Config) {
	for name, value := range map[string]*uint64{
		"snapshot-entries": &config.SnapshotEntries, "snapshot-bytes": &config.Limits.LogBytes,
		"trailing-logs": &config.TrailingLogs, "trailing-bytes": &config.Limits.TrailingBytes,
	} {
		if !s.flags.Changed(name) {
			*value = 0
		}
	}
}

// Pprof reports whether the node should serve Go's runtime profiles.
func (s *Settings) Pprof() bool { return s.pprof }

// checkBind normalizes a listen address. Unless safe is set, it rejects one that other machines can
// reach. Any host name except localhost counts as reachable, because it can resolve to anything.
func checkBind(flag string, given *string, safe bool) error {
	addr, err := rules.Address(*given)
	if err != nil {
		return Invalid(flag, "%s %v", flag, err)
	}
	*given = addr
	host, port, _ := net.SplitHostPort(addr)
	if _, err := net.LookupPort("tcp", port); err != nil {
		return Invalid(flag, "%s %q: %s", flag, addr, addressTypo(addr))
	}
	ip := net.ParseIP(host)
	if safe || rules.IsLocalhost(host) || ip != nil && ip.IsLoopback() {
		return nil
	}
	return Invalid(flag, "%s %s is reachable from other machines, and without TLS callers are not authenticated: "+
		"set --tls-ca, --tls-cert and --tls-key (`holdfast cert init` creates the files), listen on a loopback address, or pass --insecure if the network is trusted", flag, addr)
}

// checkTLS loads the certificates, so that a problem with them is reported before the node starts.
func (s *Settings) checkTLS() error {
	if *s.tls == (certs.Files{}) {
		return nil
	}
	files := []struct{ flag, path string }{{"--tls-ca", s.tls.CA}, {"--tls-cert", s.tls.Cert}, {"--tls-key", s.tls.Key}}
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
		return Invalid(given, "--tls-ca, --tls-cert and --tls-key must be set together: missing %s", strings.Join(missing, " and "))
	}
	_, err := certs.OpenNode(*s.tls, s.config.ID)
	if foreign := new(certs.ForeignError); errors.As(err, &foreign) {
		return Invalid("--tls-cert", "%v", err)
	}
	for _, file := range files {
		// An error from OpenNode either starts with the path or is a PathError for it.
		if system, ok := errors.AsType[*fs.PathError](err); err != nil && (ok && system.Path == file.path || strings.HasPrefix(err.Error(), file.path)) {
			return transient(file.flag, "%v", err)
		}
	}
	if err != nil {
		return transient("--tls-cert", "%v", err)
	}
	return nil
}

// membership determines whether the node bootstraps a cluster or joins one. If both --peers and
// --join are set, the ID decides, so that numbered nodes can share one command line, as in a
// Kubernetes StatefulSet.
func (s *Settings) membership() (peers []node.Peer, advertise string, err error) {
	switch {
	case !s.join && s.peers == "":
		return nil, "", Invalid("--peers", "set --peers to bootstrap a new cluster, or --join to join an existing one")
	case !s.join && s.advertise != "":
		return nil, "", Invalid("--advertise-addr", "--advertise-addr requires --join: an initial member advertises its entry in --peers")
	case s.peers != "":
		if peers, err = node.ParsePeers(s.peers); err != nil {
			return nil, "", InvalidValue("--peers", err)
		}
	}
	for _, peer := range peers {
		if peer.ID == s.config.ID {
			return peers, "", nil
		}
	}
	if !s.join {
		return nil, "", Invalid("--id", "--id %s is not listed in --peers %s: add --join to join an existing cluster", s.config.ID, s.peers)
	}
	return nil, s.advertised(), checkReachable(s.advertised())
}

func (s *Settings) advertised() string {
	if addr, err := rules.Address(s.advertise); err == nil {
		return addr
	}
	return cmp.Or(s.advertise, s.config.Addr)
}

// checkReachable rejects addresses that can be bound but not dialed.
func checkReachable(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); err == nil && host != "" && port != "" && port != "0" && (ip == nil || !ip.IsUnspecified()) {
		return nil
	}
	return Invalid("--advertise-addr", "other nodes cannot reach this node at %q: set --advertise-addr, for example 10.0.0.4:7400", addr)
}

// maxFencingFloor keeps fencing tokens below 2^53, the limit up to which every JSON parser
// represents integers exactly.
const maxFencingFloor = 1<<53 - 1<<50

// minBytes is smaller than any real log or state, so a size below it must be missing its unit.
const minBytes = 1024

// minTimeout is the shortest timeout that hashicorp/raft accepts.
const minTimeout = 5 * time.Millisecond

// checkTunables rejects values that hashicorp/raft would reject, and zeros, which would silently
// select the defaults.
func (s *Settings) checkTunables() error {
	for _, d := range []struct {
		flag  string
		value time.Duration
	}{
		{"--heartbeat-timeout", s.config.Timing.Heartbeat}, {"--election-timeout", s.config.Timing.Election}, {"--leader-lease-timeout", s.config.Timing.LeaderLease},
		{"--snapshot-interval", s.config.SnapshotInterval}, {"--append-limit", s.config.Limits.Append},
	} {
		if d.value < minTimeout {
			return Invalid(d.flag, "%s %v is too short: use at least %v, for example 1s", d.flag, d.value, minTimeout)
		}
	}
	for _, n := range []struct {
		flag  string
		value uint64
	}{{"--snapshot-entries", s.config.SnapshotEntries}, {"--snapshot-bytes", uint64(s.snapshotBytes)}, {"--trailing-logs", s.config.TrailingLogs}, {"--trailing-bytes", uint64(s.trailingBytes)},
		{"--max-connections", uint64(s.maxConnections)}, {"--max-calls", uint64(s.maxCalls)},
	} {
		if n.value == 0 {
			return Invalid(n.flag, "%s must be at least 1", n.flag)
		}
	}
	for _, size := range []struct {
		flag  string
		value byteSize
	}{{"--snapshot-bytes", s.snapshotBytes}, {"--trailing-bytes", s.trailingBytes}, {"--state-quota", s.stateQuota}} {
		if size.value > 0 && size.value < minBytes {
			return Invalid(size.flag, "%s is %d bytes: did you mean %dMiB, or %dGiB?", size.flag, size.value, size.value, size.value)
		}
	}
	switch {
	case s.requestBytes < registry.MaxRequestBytes:
		return Invalid("--request-bytes", "--request-bytes %v is less than the maximum size of a single request, %d bytes", &s.requestBytes, registry.MaxRequestBytes)
	case s.config.ValueGrace < time.Minute:
		return Invalid("--value-grace", "--value-grace %v is too short: it also limits how long an upload may take, so use at least 1m", s.config.ValueGrace)
	case s.uploadQuota < registry.MaxValueBytes:
		return Invalid("--upload-quota", "--upload-quota %v is less than the maximum size of a single value: use at least 64MiB", &s.uploadQuota)
	case s.stepValueThreshold < values.MinStepThreshold || s.stepValueThreshold > registry.MaxJSONBytes:
		return Invalid("--step-value-threshold", "--step-value-threshold %v is out of range: use 4KiB to 1MiB, which is the default and moves no other results", &s.stepValueThreshold)
	case s.config.StreamRetention < time.Second:
		return Invalid("--stream-retention", "--stream-retention %v is too short for readers to get the end of a stream: use at least 1s", s.config.StreamRetention)
	case s.config.Limits.LogMaxAge != 0 && s.config.Limits.LogMaxAge < time.Minute:
		return Invalid("--log-max-age", "--log-max-age %v is too short for the four snapshots that a node takes in that time: use at least 1m, for example 24h, or 0 for no limit", s.config.Limits.LogMaxAge)
	case s.config.FencingFloor > maxFencingFloor:
		return Invalid("--fencing-floor", "--fencing-floor %d exceeds %d: JSON clients could not represent the tokens exactly", s.config.FencingFloor, uint64(maxFencingFloor))
	case s.config.Timing.Election < s.config.Timing.Heartbeat:
		return Invalid("--election-timeout", "--election-timeout %v is shorter than --heartbeat-timeout %v: "+
			"a candidate must wait for votes at least as long as a follower waits for its leader", s.config.Timing.Election, s.config.Timing.Heartbeat)
	case s.config.Timing.LeaderLease > s.config.Timing.Heartbeat:
		return Invalid("--leader-lease-timeout", "--leader-lease-timeout %v is longer than --heartbeat-timeout %v: "+
			"a partitioned leader would not step down before the other nodes elect a new one", s.config.Timing.LeaderLease, s.config.Timing.Heartbeat)
	case s.config.Limits.Append < s.config.Timing.Heartbeat:
		return Invalid("--append-limit", "--append-limit %v is shorter than --heartbeat-timeout %v: "+
			"a node would exit over a disk stall that its followers tolerate", s.config.Limits.Append, s.config.Timing.Heartbeat)
	}
	return nil
}
