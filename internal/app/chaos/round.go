//go:build unix

package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/registry"
)

// The names of the logs beside those of the workers.
const (
	nodesLog  = "nodes"
	submitter = "submit"
	checker   = "check"
)

// maxCheckOutput is how many of the last bytes of --check a finding shows.
const maxCheckOutput = 4096

// round is a cluster, its workers and their jobs.
type round struct {
	*run
	proxy   *faultnet.Proxy
	cluster *localcluster.Cluster
	// observer reaches the nodes beside the proxy, so no cut stops it.
	observer *client.Client
	// url is that of the round's HTTP server.
	url string
	// fail ends the round with an error of the kit itself.
	fail context.CancelCauseFunc

	mu      sync.Mutex
	history *history
	service *paymentService
	// copies has the present process of each worker, and byID all of the round.
	copies []*workerProcess
	byID   map[string]*workerProcess
	// deployed tells that workers start in the next version.
	deployed    bool
	trap        *trap
	clockJumped bool
}

// playRound ends everything that it has started before it returns.
func (r *run) playRound(ctx context.Context, number int) (_ *history, err error) {
	data, err := os.MkdirTemp("", "holdfast-break-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(data)) }()
	var spoiler *rand.Rand
	if number > 0 && r.injects(badAnswers) {
		spoiler = rand.New(rand.NewPCG(r.Seed, uint64(number)))
	}
	d := &round{
		run: r, proxy: faultnet.NewProxy(), history: newHistory(number, r.now()), service: newPaymentService(spoiler),
		copies: make([]*workerProcess, r.Copies), byID: make(map[string]*workerProcess),
	}
	defer d.proxy.Close()
	play := d.play
	if r.Locks {
		play, d.history.locks = d.playLocks, newLockHistory()
	}
	ctx, d.fail = context.WithCancelCause(ctx)
	defer d.fail(nil)
	r.say("%s", roundName(number))
	for _, log := range r.logs {
		fmt.Fprintf(log, "==== %s\n", roundName(number))
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	d.url = "http://" + listener.Addr().String()
	server := &http.Server{Handler: d.handler()}
	go server.Serve(listener)
	defer server.Close()

	if err := d.makeCluster(data); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.observer.Close(), d.cluster.Close()) }()
	if err := d.startNodes(ctx); err != nil {
		return nil, fmt.Errorf("%w; see %s", err, logPath(r.Dir, nodesLog))
	}
	if err := play(ctx); err != nil || ctx.Err() != nil {
		return nil, cmp.Or(context.Cause(ctx), err) // once the context has ended, other errors follow from that
	}
	if !r.Locks {
		err = d.readJobs(ctx)
	}
	if err == nil && r.Check != nil {
		err = d.check(ctx)
	}
	// Late reports must not change a history that is being checked.
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.byID)
	return d.history, err
}

func (d *round) makeCluster(data string) (err error) {
	d.cluster, err = localcluster.NewCluster(localcluster.Options{
		Binary: d.Program, Dir: data, Stderr: d.logs[nodesLog], Front: d.proxy.Front, Args: []string{"--break-kit", d.url + "/nodes"},
	})
	if err != nil {
		return err
	}
	var addrs []string
	for _, n := range d.cluster.Nodes() {
		addrs = append(addrs, n.Bind)
		// Answers name the leader. A worker that could reach that address would get around its cut.
		_ = d.proxy.Set(faultnet.Link{From: faultnet.Clients, To: n.ID}, faultnet.Rule{Cut: true})
	}
	if d.observer, err = client.Dial(addrs); err != nil {
		return errors.Join(err, d.cluster.Close())
	}
	return nil
}

// startNodes starts the nodes that do not run, and waits until all serve.
func (d *round) startNodes(ctx context.Context) error {
	if err := d.cluster.Start(); err != nil {
		return err
	}
	return d.cluster.AwaitReady(ctx)
}

// play runs workers, faults and the submit until the jobs have ended.
func (d *round) play(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	progress := &progress{submitted: make(chan struct{}), idle: make(chan struct{}), healed: make(chan struct{})}
	for i := range d.Copies {
		tasks.Go(func() { d.supervise(ctx, i) })
	}
	tasks.Go(func() {
		defer close(progress.healed)
		if d.plan != nil {
			d.injectFaults(ctx, progress)
		}
	})
	tasks.Go(func() {
		defer close(progress.submitted)
		err := d.submit(ctx)
		if err != nil && ctx.Err() != nil {
			err = errSubmitHangs
		} else if err != nil && d.baseline == nil {
			d.fail(err)
		}
		d.locked(func(h *history) { h.submitFailure = err })
	})
	if err := d.awaitJobs(ctx, progress); err != nil {
		return err
	}
	d.awaitWorkers(ctx)
	d.locked(func(h *history) { h.to = d.now() })
	return nil
}

func (d *round) locked(f func(h *history)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f(d.history)
}

func (d *round) submit(ctx context.Context) error {
	if d.Submit == nil {
		for i, job := range d.Jobs {
			if err := job.submit(ctx, d.observer); err != nil {
				return fmt.Errorf("submit job %d of the --jobs file: %w", i+1, err)
			}
		}
		return nil
	}
	child, err := d.startCommand(submitter, d.Submit)
	if err != nil {
		return err
	}
	if err := child.wait(ctx); err != nil {
		return fmt.Errorf("--submit failed with %w%s", err, lastLine(logPath(d.Dir, submitter)))
	}
	return nil
}

// startCommand starts --submit or --check.
func (d *round) startCommand(name string, words []string) (*child, error) {
	env, err := d.environment(name)
	if err != nil {
		return nil, err
	}
	return startChild(words, env, d.logs[name])
}

// commandLimit bounds a command that a round has to wait for.
func (d *round) commandLimit() time.Duration { return max(d.Patience, time.Minute) }

// check runs --check. The workers have ended, so it sees no change in progress. It returns an
// error only if the command gave no verdict.
func (d *round) check(ctx context.Context) error {
	before, err := d.logs[checker].Stat()
	if err != nil {
		return err
	}
	child, err := d.startCommand(checker, d.Check)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeoutCause(ctx, d.commandLimit(), fmt.Errorf("--check did not exit within %v", d.commandLimit()))
	defer cancel()
	failure, path := child.wait(limited), logPath(d.Dir, checker)
	switch code := child.command.ProcessState.ExitCode(); {
	case failure == nil:
		return nil
	case limited.Err() != nil:
		return context.Cause(limited)
	case code == 126 || code == 127: // the shell could not run it
		return fmt.Errorf("--check cannot be started%s", lastLine(path))
	}
	log, err := os.ReadFile(path)
	output := log[min(len(log), max(int(before.Size()), len(log)-maxCheckOutput)):]
	d.locked(func(h *history) { h.checkFailure, h.checkOutput = failure, strings.ToValidUTF8(string(output), "") })
	return err
}

// environment opens the addresses of one of the user's processes, and returns its variables.
func (d *round) environment(id string) ([]string, error) {
	var addrs, urls []string
	for _, n := range d.cluster.Nodes() {
		addr, err := d.proxy.FrontFor(id, n.ID, n.Bind)
		if err != nil {
			return nil, err
		}
		web, err := d.proxy.FrontFor(id, n.ID, n.HTTPAddr)
		if err != nil {
			return nil, err
		}
		addrs, urls = append(addrs, addr), append(urls, "http://"+web)
	}
	// Scripts need a PATH, and call holdfast. The user's variables come behind it, and so win.
	env := append([]string{"PATH=" + filepath.Dir(d.Program) + ":/usr/local/bin:/usr/bin:/bin"}, d.Env...)
	env = append(env, "HOLDFAST_ADDRS="+strings.Join(addrs, ","), "HOLDFAST_HTTP="+strings.Join(urls, ","))
	if id == submitter || id == checker {
		return env, nil
	}
	if !d.SameHost {
		env = append(env, "HOLDFAST_MACHINE="+id)
	}
	return append(env, "HOLDFAST_EFFECTS="+d.url+"/effects/"+id, probe.Variable+"="+d.url+"/workers/"+id), nil
}

// readJobs adds the jobs to the history.
func (d *round) readJobs(ctx context.Context) error {
	schedules, err := d.readSchedules(ctx)
	if err != nil {
		return err
	}
	var jobs []job
	scheduled := make(map[string]bool)
	var answer registry.AnswerInfo
	for record, err := range d.observer.AllProcesses(registry.WithoutLocks(registry.WithAnswerInfo(ctx, &answer)), registry.ProcessListFilter{Status: registry.StatusAny}) {
		switch {
		case err != nil:
			return fmt.Errorf("read the jobs: %w", err)
		case len(jobs) == MaxJobs:
			return fmt.Errorf("more than %d jobs: submit fewer, because every round repeats all of them", MaxJobs)
		case schedules.created(&record):
			scheduled[record.ID] = true
		default:
			jobs = append(jobs, job{ProcessRecord: record})
		}
	}
	for i := range jobs {
		failures := make(map[journal.Path]*journal.Entry)
		jobs[i].stepCodes = make(map[string]bool)
		for event, err := range d.observer.AllEvents(ctx, jobs[i].ID, 0) {
			if err != nil {
				return fmt.Errorf("read the log of %s: %w", jobs[i].ID, err)
			}
			if event.Semantics.Terminal != nil {
				jobs[i].ends++
			}
			entry := journal.Parse(&event)
			if entry != nil && entry.Kind == journal.KindFailure {
				failures[entry.Path] = entry
				jobs[i].stepCodes[entry.Error.Code] = true
			}
			if entry.ReplayTimeout() {
				jobs[i].replayTimeout = entry.Error
			}
		}
		jobs[i].adoptStepAttempts(failures)
	}
	d.locked(func(h *history) { h.jobs, h.clockMs, h.scheduled = jobs, answer.ClockMs, scheduled })
	return nil
}

func (d *round) readSchedules(ctx context.Context) (schedules, error) {
	all := make(schedules)
	for schedule, err := range registry.Each(ctx, d.observer.ListSchedules) {
		if err != nil {
			return nil, fmt.Errorf("read the schedules: %w", err)
		}
		all[schedule.Kind] = append(all[schedule.Kind], schedule.Name)
	}
	return all, nil
}
