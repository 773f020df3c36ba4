package run

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/sdkload"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// valuesDir is the value store that the nodes share, in the directory of a run.
const valuesDir = "values"

// sdkLoad is a workload of package sdkload, [workload.Failures] or [workload.Locks].
type sdkLoad interface {
	Start(load context.Context)
	Finish(ctx context.Context) error
	Close() error
}

// pacedLoad spaces its faults by its progress, and lasts until it has reached its goals, so that a slow
// machine takes longer instead of testing less.
type pacedLoad interface {
	Calm(load context.Context, faults int)
	AwaitGoals(ctx context.Context)
	Progress() string
}

// checkSDKs tells why a workload of package sdkload cannot run with these options, or on this machine.
func (s *setup) checkSDKs() error {
	if s.TLS || s.Upgrades() {
		return fmt.Errorf("workload %s supports neither --tls nor the upgrade nemesis", s.Workload)
	}
	if s.workload.Conversations || s.workload.Failures || s.workload.Locks {
		return nil
	}
	if s.workload.Workflows {
		return sdkload.CheckWorkflowTools()
	}
	return sdkload.CheckTools(s.workload.Bank)
}

// prepareSDKs prepares the run's workload, if it is one of package sdkload.
func (r *run) prepareSDKs(ctx context.Context) error {
	options := sdkload.Options{
		Recorder: r.recorder, Dir: r.Dir, Seed: r.Seed, Binary: r.Binary, Teller: []string{r.Worker, TellerCommand}, Transfers: r.Transfers,
		Listener: []string{r.Worker, ListenerCommand}, Continues: r.Continues, Workflows: []string{r.Worker, WorkflowsCommand},
		Admin: r.admin, Addrs: r.cluster.Addrs(), HTTPAddr: r.httpFronts(),
	}
	switch {
	case r.workload.Bank:
		bank, err := sdkload.NewBank(ctx, options)
		if err != nil {
			return err
		}
		r.sdks = bank
	case r.workload.Conversations:
		conversations, err := sdkload.NewConversations(options)
		if err != nil {
			return err
		}
		r.sdks = conversations
	case r.workload.Workflows:
		workflows, err := sdkload.NewWorkflows(ctx, options)
		if err != nil {
			return err
		}
		r.sdks = workflows
	case r.workload.Failures:
		failures, err := workload.NewFailures(ctx, r.recorder, r.admin, r.Seed, r.quota)
		if err != nil {
			return err
		}
		r.sdks = failures
	case r.workload.Locks:
		workerOptions := worker.Options{Addrs: r.cluster.Addrs(), Hosts: r.hostsDir(), Seed: r.Seed}
		locks, err := workload.NewLocks(ctx, r.recorder, r.admin, []string{r.Worker, WorkerCommand}, workerOptions, r.currentAddrs())
		if err != nil {
			return err
		}
		r.sdks = locks
	case r.workload.SDKs:
		load, err := sdkload.New(ctx, options)
		if err != nil {
			return err
		}
		r.sdks = load
	}
	return nil
}

// loadContext returns a context that is done when the load is over.
func (r *run) loadContext(ctx context.Context, length time.Duration) (context.Context, context.CancelFunc) {
	paced, ok := r.sdks.(pacedLoad)
	if !ok {
		return context.WithTimeout(ctx, length)
	}
	load, stop := context.WithCancel(ctx)
	go func() {
		retry.Sleep(load, length)
		paced.AwaitGoals(load)
		stop()
	}()
	return load, stop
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
