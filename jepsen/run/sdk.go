package run

import (
	"context"
	"errors"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/jepsen/sdkload"
)

// valuesDir is the value store that the nodes share, in the directory of a run.
const valuesDir = "values"

// checkSDKs tells why the sdk workload cannot run with these options, or on this machine.
func (o Options) checkSDKs() error {
	if o.TLS || o.Upgrades() {
		return errors.New("workload sdk supports neither --tls nor the upgrade nemeses")
	}
	return sdkload.CheckTools()
}

// prepareSDKs prepares the sdk workload, if it is the run's.
func (r *run) prepareSDKs(ctx context.Context) (err error) {
	if r.workload.SDKs {
		r.sdks, err = sdkload.New(ctx, sdkload.Options{
			Recorder: r.recorder, Dir: r.Dir, Seed: r.Seed, Binary: r.Binary, Admin: r.admin, Addrs: r.cluster.Addrs(), HTTPAddr: r.httpFronts(),
		})
	}
	return err
}

// httpFronts returns a function that gives the address of a node's HTTP API, behind the faults
// between clients and that node. A nemesis may replace the node that has an index.
func (r *run) httpFronts() func(node int) (string, error) {
	var mu sync.Mutex
	fronts := make(map[string]string)
	return func(node int) (addr string, err error) {
		nodes := r.cluster.Nodes()
		n := nodes[node%len(nodes)]
		proxy, ok := r.network.(*faultnet.Proxy)
		if !ok {
			return n.HTTPAddr, nil
		}
		mu.Lock()
		defer mu.Unlock()
		if fronts[n.HTTPAddr] == "" {
			fronts[n.HTTPAddr], err = proxy.FrontFor(faultnet.Clients, n.ID, n.HTTPAddr)
		}
		return fronts[n.HTTPAddr], err
	}
}
