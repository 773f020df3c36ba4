package backupcmd

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/registry"
)

// probeResult is what is known about a member of the old cluster.
type probeResult struct {
	running bool
	// doubt is why something that listens at the member's address gave no status, as when it is
	// frozen or rejects the caller's credentials.
	doubt error
}

// suspects returns where the old cluster may be running: at the other members of a data directory, and at
// the addresses that the user has given, whose IDs are unknown. dataDir is nil for a backup.
func (g *group) suspects(dataDir *cluster.Folder) (members []cluster.FolderMember) {
	if dataDir != nil {
		members = slices.DeleteFunc(slices.Clone(dataDir.Members), func(m cluster.FolderMember) bool { return m.ID == dataDir.NodeID })
	}
	for _, addr := range g.conn.Addrs {
		if !g.conn.FallsBack && !slices.ContainsFunc(members, func(m cluster.FolderMember) bool { return m.Addr == addr }) {
			members = append(members, cluster.FolderMember{Addr: addr})
		}
	}
	return members
}

// checkOthersGone returns an error if a member of the old cluster is or may be running, because the
// cluster may still work, or that node may have more data. With force, it returns the IDs of those members,
// or else their addresses.
func (g *group) checkOthersGone(ctx context.Context, clusterID string, members []cluster.FolderMember, force bool) (mayBeRunning []string, err error) {
	// The probes run concurrently, so that silent members do not add up their timeouts.
	results := make([]probeResult, len(members))
	var probes sync.WaitGroup
	for i, m := range members {
		probes.Go(func() { results[i] = g.probe(ctx, m.Addr, clusterID) })
	}
	probes.Wait()
	for i, m := range members {
		node := "a node"
		if m.ID != "" {
			node = "node " + m.ID
		}
		switch result := results[i]; {
		case result.running && !force:
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--force"},
				"%s of this cluster is still running at %s; nothing was changed. If a majority of the nodes can run, start them and no data is lost. Otherwise stop it, and compare its data directory using `holdfast inspect`. "+
					"For a drill with a backup, set HOLDFAST_ADDRS to the drill's own addresses", node, m.Addr)
		case result.doubt != nil && !force:
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--force"},
				"%s of this cluster may still be running, because %s accepts connections; nothing was changed. Stop that node, or pass --force if something else listens there. "+
					"With TLS, the check needs --tls-ca, and an operator's certificate or a token. The request for the status failed: %v", node, m.Addr, result.doubt)
		case result.running:
			g.term.Warn("%s is still running at %s. Stop that node before you start this one, or two clusters will grant leases", node, m.Addr)
		case result.doubt != nil:
			g.term.Warn("%s may still be running at %s. If so, stop that node before you start this one, or two clusters will grant leases", node, m.Addr)
		default:
			continue
		}
		mayBeRunning = append(mayBeRunning, cmp.Or(m.ID, m.Addr))
	}
	return mayBeRunning, nil
}

func (g *group) probe(ctx context.Context, addr, clusterID string) probeResult {
	status, err := g.conn.Probe(ctx, addr)
	if err == nil {
		return probeResult{running: status.ClusterID == clusterID}
	}
	dialer := net.Dialer{Timeout: remote.AnswerWithin}
	conn, dialErr := dialer.DialContext(ctx, "tcp", addr)
	if dialErr != nil {
		return probeResult{}
	}
	conn.Close()
	return probeResult{doubt: err}
}
