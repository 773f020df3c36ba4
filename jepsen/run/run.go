package run

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/coverage"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/netns"
	"github.com/holdfast-registry/holdfast/jepsen/volume"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
	"github.com/holdfast-registry/holdfast/registry"
)

// Timeouts.
const (
	// recoverTimeout bounds the cluster's recovery from a fault.
	recoverTimeout = 30 * time.Second
	// verifyTimeout bounds the comparison of the replicas, and readTimeout the final reads.
	verifyTimeout = 30 * time.Second
	readTimeout   = 2 * time.Minute
	// drainTimeout bounds draining the queue after the load. It exceeds the time for which the
	// checker allows a process to stay ready.
	drainTimeout = 15 * time.Second
	// finishTimeout bounds finishing the workers' jobs after the load.
	finishTimeout = time.Minute
)

// readersPerNode is the number of read-only clients that initially know only one node.
const readersPerNode = 4

// lostAnswers is how many responses per thousand are dropped, if the workload asks for it.
const lostAnswers = 50

// Result is the outcome of a run.
type Result struct {
	Config   Config
	History  *history.History
	Verdicts check.Verdicts
	Met      coverage.Counts
	// Ops counts what the clients and workers have recorded, such as calls, reports and held locks.
	// Faults counts the injected faults.
	Ops, Faults int
}

// run holds the state of a run in progress.
type run struct {
	*setup
	cluster  *localcluster.Cluster
	recorder *history.Recorder
	world    *nemesis.World
	// admin is the harness's own client, and the last of admins.
	admin  *client.Client
	admins []*client.Client
	// watchers follow streams from the start of the load until after the final reads.
	watchers *workload.Watchers
	// workers is nil if the workload has none.
	workers *workload.Workers
	// clients are those of the workload, and residents is nil unless startResidents has started them.
	clients   []*client.Client
	residents *workload.Residents
	// sdks is nil unless the workload is one of package sdkload.
	sdks sdkLoad
	// random generates the faults from source, whose state is saved before each fault.
	source           *rand.PCG
	random           *rand.Rand
	began, loadBegan time.Time
	// onVolumes means that nodes have dedicated file systems.
	onVolumes bool
	// faults counts the faults so far, and stuck is set if the cluster or a client failed to recover.
	faults int
	stuck  bool
}

// Run performs a run and checks its history. An error means that the run could not be completed;
// violations are in the result.
func Run(ctx context.Context, options Options) (result *Result, err error) {
	s, err := prepare(options)
	if err != nil {
		return nil, err
	}
	r := &run{setup: s, source: rand.NewPCG(options.Seed, 0), began: time.Now()}
	r.random = rand.New(r.source)
	defer func() { err = errors.Join(err, r.network.Close()) }()
	if err := volume.CleanUp(); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.takeDown()) }()
	if err := r.build(); err != nil {
		return nil, err
	}
	if r.recorder, err = history.NewRecorder(filepath.Join(options.Dir, history.File)); err != nil {
		return nil, err
	}
	r.world.Recorder = r.recorder
	config, failure := r.make(ctx)
	if r.watchers != nil {
		failure = errors.Join(failure, r.watchers.Close())
	}
	if r.residents != nil {
		failure = errors.Join(failure, r.residents.Close())
	}
	if r.sdks != nil {
		failure = errors.Join(failure, r.sdks.Close())
	}
	h, err := r.recorder.Close()
	if err = errors.Join(failure, err); err != nil {
		return nil, err
	}
	return Judge(options.Dir, config, h)
}

// takeDown closes whatever build has created, even if it failed partway.
func (r *run) takeDown() (err error) {
	if r.cluster != nil {
		err = r.cluster.Close()
	}
	for _, admin := range r.admins {
		err = errors.Join(err, admin.Close())
	}
	if r.world != nil {
		err = errors.Join(err, r.world.CloseVolumes())
		if r.world.Hosts != nil {
			r.world.Hosts.Close()
		}
		if r.world.Machine != nil {
			err = errors.Join(err, r.world.Machine.Close())
		}
	}
	return err
}

// build creates the cluster and its admin clients.
func (r *run) build() (err error) {
	options := localcluster.Options{Binary: r.Binary, Dir: r.Dir, Nodes: r.Nodes, TLS: r.TLS}
	volumes := nemesis.NoVolume
	for _, n := range r.nemeses {
		options.Args = append(options.Args, n.Flags...)
		volumes = max(volumes, n.Volume)
	}
	options.Args = append(options.Args, r.workload.Flags...)
	if r.workload.SDKs && r.VM == "" {
		options.Args = append(options.Args, "--value-store", filepath.Join(r.Dir, valuesDir))
	}
	if r.quota > 0 {
		options.Args = append(options.Args, "--state-quota", fmt.Sprint(r.quota))
	}
	r.world = &nemesis.World{Network: r.network, Dir: r.Dir, Programs: r.Programs}
	if r.onVolumes = volumes != nemesis.NoVolume; r.onVolumes {
		options.Volume = func(id, dir string) error { return r.world.AddVolume(volumes, id, dir) }
	}
	options.Env = func(id string) []string { return nemesis.Env(r.Dir, id) }
	switch n := r.network.(type) {
	case *faultnet.Proxy:
		options.Front = n.Front
	case *netns.Namespaces:
		options.Place = n.Place
		if r.VM != "" {
			if err := r.placeGuest(&options, n); err != nil {
				return err
			}
		}
	}
	if r.movesNodes() {
		if err := r.nameNodes(&options); err != nil {
			return err
		}
	}
	if r.cluster, err = localcluster.NewCluster(options); err != nil {
		return err
	}
	r.world.Cluster = r.cluster
	if r.VM != "" {
		if err := r.configureGuest(options.Args); err != nil {
			return err
		}
	}
	r.world.Dial = func(addr string) (nemesis.Admin, error) { return r.dialAdmin(addr) }
	return r.renewAdmin()
}

func (r *run) dialAdmin(addrs ...string) (*client.Client, error) {
	return client.Dial(addrs, r.cluster.Credentials(), client.WithAttemptTimeout(2*time.Second), client.WithRetryTimeout(4*time.Second))
}

// renewAdmin gives the harness a new client for the current nodes. Earlier ones stay open, because
// the workload may use them.
func (r *run) renewAdmin() error {
	admin, err := r.dialAdmin(r.cluster.Addrs()...)
	if err != nil {
		return err
	}
	r.admin, r.world.Admin = admin, admin
	r.admins = append(r.admins, admin)
	return nil
}

// make starts the cluster, runs the workload and the nemeses, and reads everything back.
func (r *run) make(ctx context.Context) (*Config, error) {
	config := &Config{Options: r.Options, Skipped: r.skipped, Began: r.began, Members: r.Nodes}
	if err := errors.Join(config.write(r.Dir), beginFaults(r.Options)); err != nil {
		return config, err
	}
	if err := r.cluster.Start(); err != nil {
		return config, err
	}
	if r.VM != "" {
		r.world.AwaitGuest(ctx)
	}
	if err := r.cluster.AwaitReady(ctx); err != nil {
		return config, fmt.Errorf("the cluster did not become ready: %w", err)
	}
	if err := r.prepareSDKs(ctx); err != nil {
		return config, err
	}
	if err := r.underLoad(ctx); err != nil {
		return config, err
	}
	if ctx.Err() != nil {
		fmt.Fprintln(r.Progress, "interrupted; checking the history so far")
	}
	if !r.stuck {
		if err := r.drain(context.WithoutCancel(ctx)); err != nil {
			return config, err
		}
		// Read back even if the run was interrupted.
		if err := r.readBack(context.WithoutCancel(ctx)); err != nil {
			return config, err
		}
		config.Complete = true
	}
	logs, err := filepath.Glob(filepath.Join(r.Dir, "n*.log"))
	if err != nil {
		return config, err
	}
	for _, log := range logs {
		if err := r.recorder.NodeLog(log); err != nil {
			return config, err
		}
	}
	config.Members = r.cluster.Len()
	return config, config.write(r.Dir)
}

// underLoad runs the workload while the nemeses inject faults.
func (r *run) underLoad(ctx context.Context) error {
	r.loadBegan = time.Now()
	strike, limit := r.strike, r.Time
	if len(r.Repeat) > 0 {
		strike, limit = r.repeat, math.MaxInt64 // repeat ends the load itself
	}
	ctx, stop := r.loadContext(ctx, limit)
	defer stop()
	defer r.watchLogFiles()()
	if err := r.dialWatchers(); err != nil {
		return err
	}
	r.watchers.Start(ctx)
	if err := r.startResidents(ctx); err != nil {
		return err
	}
	if r.sdks != nil {
		r.sdks.Start(ctx)
		return strike(ctx)
	}
	var clients, readers []*workload.Client
	ca, token, err := r.token(ctx)
	if err != nil {
		return err
	}
	var callers []client.Option
	if r.TLS {
		callers = append(callers, client.WithTLS(client.TLSFiles{CA: ca}), client.WithToken(token))
	}
	for i := range r.Clients {
		c, lanes, err := r.dialClient(i, callers)
		if err != nil {
			return err
		}
		defer c.Close()
		r.clients = append(r.clients, c)
		clients = append(clients, lanes...)
	}
	for i := range readersPerNode * r.Nodes {
		// Readers wait for a node that is paused.
		c, err := client.Dial([]string{r.cluster.Node(i % r.Nodes).Addr}, r.cluster.Credentials(), client.WithAttemptTimeout(6*time.Second), client.WithRetryTimeout(0))
		if err != nil {
			return err
		}
		defer c.Close()
		readers = append(readers, workload.NewClient(fmt.Sprintf("r%d", i+1), c, r.recorder))
	}
	if p, ok := r.network.(*faultnet.Proxy); ok && r.workload.LosesAnswers {
		p.LoseAnswers(lostAnswers)
		defer p.LoseAnswers(0)
	}
	var working sync.WaitGroup
	var failed error
	if r.workload.Workers {
		patient, err := client.Dial(r.cluster.Addrs(), r.cluster.Credentials(), client.WithAttemptTimeout(time.Second), client.WithRetryTimeout(2*recoverTimeout))
		if err != nil {
			return err
		}
		defer patient.Close()
		sessionless, err := client.Dial(r.cluster.Addrs(), r.cluster.Credentials(), client.WithAttemptTimeout(time.Second), client.WithoutSessions())
		if err != nil {
			return err
		}
		defer sessionless.Close()
		r.workers = workload.NewWorkers(r.recorder, r.admin, patient, sessionless, []string{r.Worker, WorkerCommand}, worker.Options{
			Addrs: r.cluster.Addrs(), Hosts: r.hostsDir(), Seed: r.Seed, CA: ca, Token: token,
		})
		r.workers.Quota, r.workers.ExpiresTrees = r.quota, r.expiresTrees()
		r.workers.CurrentAddrs = r.currentAddrs()
		working.Go(func() { failed = r.workers.Run(ctx) })
	}
	working.Go(func() { r.workload.Run(ctx, clients, r.Seed, r.Time) })
	working.Go(func() { workload.RunReaders(ctx, readers, r.Seed) })
	err = strike(ctx)
	stop()
	working.Wait()
	return errors.Join(err, failed)
}

// token creates the credentials of the writing clients. They share one token, because leases and
// sessions belong to the identity that created them, and any client may use them.
func (r *run) token(ctx context.Context) (ca, secret string, err error) {
	if !r.TLS {
		return "", "", nil
	}
	secret, _, err = r.admin.CreateToken(ctx, registry.TokenRequest{Name: "clients", Role: registry.RoleOperator, TTLMs: registry.MaxTokenTTLMs})
	if err != nil {
		return "", "", err
	}
	files, err := r.cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	return files.CA, secret, err
}

// drain completes the remaining work.
func (r *run) drain(ctx context.Context) error {
	if r.sdks != nil {
		return r.sdks.Finish(ctx)
	}
	working, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	workload.Drain(working, workload.NewClient("worker", r.admin, r.recorder))
	if r.workers == nil {
		return nil
	}
	if r.quota > 0 {
		filling, cancel := context.WithTimeout(ctx, finishTimeout)
		defer cancel()
		if err := r.workers.FillWithoutFaults(filling); err != nil {
			return fmt.Errorf("fill the state without faults: %w", err)
		}
	}
	finishing, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	if err := r.workers.Finish(finishing); err != nil || r.quota == 0 {
		return err
	}
	filling, cancel := context.WithTimeout(ctx, 3*finishTimeout)
	defer cancel()
	return r.workers.FillWithTrees(filling)
}

// readBack reads everything that was written, and compares the replicas.
func (r *run) readBack(ctx context.Context) error {
	reading, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if !r.replacesNodes() {
		r.watchers.Retire(r.cluster.Addrs())
	}
	if err := workload.ReadBack(reading, workload.NewClient("reader", r.admin, r.recorder), r.recorder.Processes()); err != nil {
		return fmt.Errorf("read back: %w", err)
	}
	r.watchers.CatchUp(ctx)
	return r.compare(ctx)
}

// compare asks all members to hash their state. It retries until all respond, because their
// connections may not be reestablished just after a restart.
func (r *run) compare(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	again := time.NewTicker(100 * time.Millisecond)
	defer again.Stop()
	for {
		report, err := r.admin.VerifyState(ctx)
		complete := err == nil
		for _, member := range report.Members {
			complete = complete && member.Hash != ""
		}
		if complete {
			r.recorder.State(report)
			return nil
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			if err == nil {
				r.recorder.State(report)
				return nil
			}
			return fmt.Errorf("compare the replicas: %w", err)
		}
	}
}

// Clean removes the nodes' data from a run's directory, and keeps logs, history and verdicts.
func Clean(dir string) error {
	nodes, err := filepath.Glob(filepath.Join(dir, "n*"))
	for _, path := range append(nodes, filepath.Join(dir, valuesDir)) {
		if info, statErr := os.Stat(path); statErr == nil && info.IsDir() {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}
