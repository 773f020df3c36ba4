// Package sdkload has the workloads that run the SDKs and PostgreSQL. [Load] is Python and
// TypeScript clients and workers that use the job API and locks, and archivers that copy their jobs.
// [Bank] moves money through the outbox and SQL steps. Both inject faults into their processes, while
// the nemeses do the same to the nodes. So do [Conversations], which sends signals to Go workers, and
// [Workflows], which runs generated Go, Python and TypeScript workflows.
package sdkload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

const (
	leaseTTL = 2 * time.Second
	// Each language has this many workers, and one client with this many unfinished jobs. A bound
	// on the jobs, unlike a rate, leaves a slow machine no backlog to drain.
	workersPerLanguage, jobsPerClient = 2, 10
	// lossPercent is the share of responses that are dropped during the load.
	lossPercent = 8
	// finishTimeout bounds finishing the jobs after the load.
	finishTimeout = 90 * time.Second
)

// Options configures a workload.
type Options struct {
	Recorder *history.Recorder
	// Dir receives the programs' logs.
	Dir  string
	Seed uint64
	// Binary is the holdfast binary that runs the archivers and the relays.
	Binary string
	// Teller is the command of the bank's Go program.
	Teller []string
	// Transfers is the least number of transfers that the bank commits.
	Transfers int
	// Listener is the command of the conversations' workers, and Continues the least number of continues-as-new.
	Listener  []string
	Continues int
	// Workflows is the command of the workflows' Go program.
	Workflows []string
	// Admin reads the final state, and Addrs are the gRPC addresses of the nodes.
	Admin *client.Client
	Addrs []string
	// HTTPAddr returns the current HTTP address of each of those nodes.
	HTTPAddr func(node int) (string, error)
}

func (o Options) addrsEnv() string { return "HOLDFAST_ADDRS=" + strings.Join(o.Addrs, ",") }

// Load is the sdk workload of one run.
type Load struct {
	*supervisor
	languages []language
	gateways  []*gateway
	// clients, workers and archivers are the goroutines that own those processes.
	clients, workers, archivers *group

	// latest has the fencing token of each job's latest attempt, and finished the names of the jobs
	// whose client is done.
	latest   map[string]uint64
	finished map[string]bool
	// unfinished counts the jobs whose client is not done.
	unfinished int
	// granted has the languages in which a worker has held a lock.
	granted map[string]bool
}

// New builds the programs and starts PostgreSQL. The caller must close the load.
func New(ctx context.Context, options Options) (*Load, error) {
	languages, err := buildLanguages(ctx, options.Dir, "main")
	if err != nil {
		return nil, err
	}
	if err := limitSteps(ctx, options.Admin, history.SlotKey); err != nil {
		return nil, fmt.Errorf("set the limit of steps: %w", err)
	}
	database, err := startDatabase(ctx)
	if err != nil {
		return nil, err
	}
	l := &Load{
		languages: languages, clients: newGroup(), workers: newGroup(), archivers: newGroup(),
		latest: make(map[string]uint64), finished: make(map[string]bool), granted: make(map[string]bool),
	}
	l.supervisor = newSupervisor(options, database, l.record)
	return l, nil
}

// Start starts all processes. Until load is done, clients submit jobs and the processes suffer
// faults. They then keep running for [Load.Finish].
func (l *Load) Start(load context.Context) {
	for _, in := range l.languages {
		client, _ := l.newProgram(load, in, "client", 1)
		l.clients.run(func(ctx context.Context) error { return l.runClient(ctx, load, client) })
		for number := range workersPerLanguage {
			worker, network := l.newProgram(load, in, "worker", number+1)
			l.workers.run(func(ctx context.Context) error {
				return l.supervise(ctx, load, worker, func(p *process) syscall.Signal { return l.harmWorker(load, p, network) })
			})
		}
	}
	l.startArchivers(load)
}

// newProgram returns a worker or client, with its own gateway.
func (l *Load) newProgram(load context.Context, in language, role string, number int) (program, *gateway) {
	name := fmt.Sprint(in.name, "-", role, number)
	network := newGateway(len(l.Addrs), l.HTTPAddr, func(call string, of lease) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.superseded(of) {
			l.Recorder.Report(history.Report{Type: history.ReportLateWrite, Process: name, Job: of.job, Token: of.token, Call: call})
		}
	})
	l.gateways = append(l.gateways, network)
	network.lossPercent.Store(lossPercent)
	context.AfterFunc(load, func() { network.lossPercent.Store(0) })
	// A replay must not give up on a recorded call because its worker was paused.
	env := []string{network.env(), fmt.Sprint("LEASE_TTL_MS=", leaseTTL.Milliseconds()), "HOLDFAST_REPLAY_TIMEOUT_MS=60000"}
	return program{name: name, command: append(slices.Clone(in.command), role), env: append(env, in.env...), reports: true}, network
}

// record records the report of a client or worker.
func (l *Load) record(report history.Report) {
	l.Recorder.Report(report)
	switch report.Type {
	case history.ReportBegan:
		l.update(func() { l.latest[report.Job] = max(l.latest[report.Job], report.Token) })
	case history.ReportHeld:
		l.update(func() { l.granted[report.Language()] = true })
	case history.ReportResult:
		l.update(func() {
			l.finished[report.Name] = true
			l.unfinished--
		})
	}
}

// superseded reports whether a later attempt has begun. The caller holds l.mu.
func (l *Load) superseded(attempt lease) bool { return l.latest[attempt.job] > attempt.token }

// runClient runs a client until ctx is done, and gives it plans until load is done.
func (l *Load) runClient(ctx, load context.Context, client program) error {
	p, err := l.start(client, 0)
	if err != nil {
		return err
	}
	var lanes sync.WaitGroup
	for lane := range jobsPerClient {
		lanes.Go(func() {
			for number := 0; load.Err() == nil; number++ {
				name := fmt.Sprint(client.name, "-", lane, "-", number)
				if l.submit(p, name) != nil {
					return // the client has exited, which its life records
				}
				l.await(load, func() bool { return l.finished[name] })
			}
		})
	}
	lanes.Wait()
	<-ctx.Done()
	return p.end(syscall.SIGTERM)
}

// submit gives a client a new plan.
func (l *Load) submit(client *process, name string) error {
	l.mu.Lock()
	plan := drawPlan(l.random, name)
	l.unfinished++
	l.mu.Unlock()
	l.Recorder.Plan(plan)
	return json.NewEncoder(client.stdin).Encode(plan)
}

// Finish waits for the jobs and the archive, and records what the cluster and the archive hold.
func (l *Load) Finish(ctx context.Context) error {
	finishing, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	l.await(finishing, func() bool { return l.unfinished == 0 })
	// The faults of a short run can keep a language from every lock.
	l.await(finishing, func() bool { return len(l.granted) == len(l.languages) })
	// No job may finish between the reads of the cluster and of the archive.
	if err := errors.Join(l.clients.stop(), l.workers.stop()); err != nil {
		return err
	}
	stored, err := l.readStored(ctx)
	if err == nil {
		l.Recorder.Stored(stored)
	}
	return err
}

// Close stops all processes. The context that was passed to Start must be done.
func (l *Load) Close() error {
	err := errors.Join(l.clients.stop(), l.workers.stop(), l.archivers.stop())
	for _, network := range l.gateways {
		network.close()
	}
	return errors.Join(err, l.database.close())
}
