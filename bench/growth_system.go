package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// growthSystem is a node and its workers.
//
// A worker's arguments are the node's address, and whether to keep workflows in memory. It writes
// lines of JSON: "ready", then "started" for each run of the workflow's function, and the outcome of
// each attempt. Polling the job instead would add to the node's CPU time.
type growthSystem struct {
	language language
	command  []string
	keep     bool
	workers  []sdkProcess
	reports  chan string

	node    daemon
	url     string
	client  *client.Client
	skipped time.Duration
}

func (s *growthSystem) start(ctx context.Context, binary, dir string) error {
	addr, err := s.startNode(ctx, binary, dir)
	if err != nil {
		return err
	}
	if s.client, err = client.Dial([]string{addr}); err != nil {
		return err
	}
	if s.language != inGo {
		addr = s.url
	}
	s.reports = make(chan string)
	arguments := slices.Concat(s.command[1:], []string{addr, strconv.FormatBool(s.keep)})
	for i := range s.workers {
		if err := s.workers[i].start(ctx, s.command[0], arguments...); err != nil {
			return err
		}
		go s.forwardReports(ctx, &s.workers[i])
	}
	return nil
}

func (s *growthSystem) startNode(ctx context.Context, binary, dir string) (addr string, err error) {
	port, noPort := localcluster.FreePorts()
	httpPort, noHTTPPort := localcluster.FreePorts()
	dir, noDir := os.MkdirTemp(dir, "node")
	if err := errors.Join(noPort, noHTTPPort, noDir); err != nil {
		return "", err
	}
	s.url = fmt.Sprint("http://127.0.0.1:", httpPort)
	s.node = daemon{log: filepath.Join(dir, "log"), command: []string{
		binary, "dev", "--time-skipping", "--data-dir", filepath.Join(dir, "data"), "--base-port", strconv.Itoa(port), "--http-port", strconv.Itoa(httpPort),
	}}
	if err := s.node.start(); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err = poll(ctx, func() (bool, error) {
		_, err := fetch(ctx, http.MethodGet, s.url+"/readyz", nil)
		return err == nil, nil
	})
	if err != nil {
		log, _ := os.ReadFile(s.node.log) // it only explains the error
		return "", fmt.Errorf("start the node: %w\n%s", err, log)
	}
	return fmt.Sprint("127.0.0.1:", port), nil
}

func (s *growthSystem) forwardReports(ctx context.Context, worker *sdkProcess) {
	for ctx.Err() == nil {
		var report string
		if err := worker.read(ctx, &report); err != nil {
			report = err.Error()
		}
		select {
		case s.reports <- report:
		case <-ctx.Done():
		}
	}
}

func (s *growthSystem) close() {
	for i := range s.workers {
		s.workers[i].kill()
	}
	if s.client != nil {
		_ = s.client.Close() // the node is killed next
	}
	s.node.kill()
}

func (s *growthSystem) cpuTime() (cpuTime, error) {
	var pids []int
	for _, worker := range s.workers {
		pids = append(pids, worker.command.Process.Pid)
	}
	workersMs, workersErr := cpuMillis(pids...)
	nodeMs, nodeErr := cpuMillis(s.node.running.Process.Pid)
	return cpuTime{workersMs, nodeMs}, errors.Join(workersErr, nodeErr)
}

// measure takes the mean of several jobs, because the kernel reports CPU time in ticks of 10 ms.
func (s *growthSystem) measure(ctx context.Context, load growthLoad, in growthInput, jobs int) (growthCost, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Hour) // do not hang on a lost job
	defer cancel()
	cost := growthCost{items: float64(in.Items)}
	before, err := s.cpuTime()
	if err != nil {
		return cost, err
	}
	share := 1 / float64(jobs)
	for range jobs {
		job, err := work.Submit(ctx, s.client, jobKind, in)
		if err != nil {
			return cost, err
		}
		starts, err := s.drive(ctx, job.ID, load, in)
		if err != nil {
			return cost, err
		}
		attempts, err := s.verify(ctx, job.ID, load, in)
		if err != nil {
			return cost, err
		}
		cost.attempts += share * float64(attempts)
		cost.starts += share * float64(starts)
	}
	after, err := s.cpuTime()
	cost.cpuTime = cpuTime{share * (after.applicationMs - before.applicationMs), share * (after.serversMs - before.serversMs)}
	return cost, err
}

// drive ends a batch of waits at each suspension, until the job has completed.
func (s *growthSystem) drive(ctx context.Context, job string, load growthLoad, in growthInput) (starts int, err error) {
	const progressItems = 2000
	for next := 0; err == nil; {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case report := <-s.reports:
			switch {
			case report == "started":
				starts++
			case report == "completed":
				return starts, nil
			case report == "waiting" && next < in.Items && load.endWaits != nil:
				err = s.wake(ctx, load, growthBatch{job, next, min(in.Batch, in.Items-next)})
				next += in.Batch
				if next%progressItems < in.Batch && next < in.Items {
					progress("    %d of %d items", next, in.Items)
				}
			default:
				err = fmt.Errorf("unexpected report from a worker after %d items: %s", next, report)
			}
		}
	}
	return starts, err
}

// wake pauses the job's kind while it ends the waits, so that one attempt gets the whole batch.
func (s *growthSystem) wake(ctx context.Context, load growthLoad, batch growthBatch) error {
	if batch.count == 1 {
		return load.endWaits(s, ctx, batch)
	}
	kind := registry.LimitTarget{Key: registry.KindKeyPrefix + jobKind}
	if err := s.client.PauseLimit(ctx, kind, ""); err != nil {
		return err
	}
	if err := load.endWaits(s, ctx, batch); err != nil {
		return err
	}
	return s.client.ResumeLimit(ctx, kind)
}

func (s *growthSystem) verify(ctx context.Context, id string, load growthLoad, in growthInput) (attempts int, err error) {
	sum, resultErr := work.Await[int](ctx, s.client, id)
	job, statusErr := work.Status(ctx, s.client, id)
	if err := errors.Join(resultErr, statusErr); err != nil {
		return 0, err
	}
	if want := in.Items * (in.Items - 1) / 2; sum != want {
		return 0, fmt.Errorf("the job returned %d, not %d", sum, want)
	}
	attempts = 1
	if load.endWaits != nil {
		attempts += (in.Items + in.Batch - 1) / in.Batch
	}
	if int(job.Runs.Attempts) != attempts {
		return 0, fmt.Errorf("the job had %d attempts, not %d", job.Runs.Attempts, attempts)
	}
	return attempts, nil
}
