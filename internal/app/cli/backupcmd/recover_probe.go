package backupcmd

import (
	"context"
	"net"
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

// checkOthersGone returns an error if another member of the old cluster is or may be running, because the
// cluster may still work, or that node may have more data. With force, it returns the IDs of those members.
func (g *group) checkOthersGone(ctx context.Context, dataDir *cluster.Folder, force bool) (mayBeRunning []string, err error) {
	if dataDir == nil {
		return nil, nil // a backup does not have the addresses of its nodes
	}
	// The probes run concurrently, so that silent members do not add up their timeouts.
	results := make([]probeResult, len(dataDir.Members))
	var probes sync.WaitGroup
	for i, m := range dataDir.Members {
		if m.ID != dataDir.NodeID {
			probes.Go(func() { results[i] = g.probe(ctx, m.Addr, dataDir.ClusterID) })
		}
	}
	probes.Wait()
	for i, m := range dataDir.Members {
		switch result := results[i]; {
		case result.running && !force:
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--force"},
				"node %s of this cluster is still running at %s; nothing was changed. If a majority of the nodes can run, start them and no data is lost. Otherwise stop it, and compare its data directory using `holdfast inspect`", m.ID, m.Addr)
		case result.doubt != nil && !force:
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--force"},
				"node %s of this cluster may still be running, because %s accepts connections; nothing was changed. Stop that node, or pass --force if something else listens there. "+
					"With TLS, the check needs --tls-ca, and an operator's certificate or a token. The request for the status failed: %v", m.ID, m.Addr, result.doubt)
		case result.running:
			g.term.Notice("warning: node %s is still running at %s. Stop that node before you start this one, or two clusters will grant leases", m.ID, m.Addr)
		case result.doubt != nil:
			g.term.Notice("warning: node %s may still be running at %s. If so, stop that node before you start this one, or two clusters will grant leases", m.ID, m.Addr)
		default:
			continue
		}
		mayBeRunning = append(mayBeRunning, m.ID)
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
