package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/hibiken/asynq"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// asynqJobs has one Redis, which syncs each write before it responds.
type asynqJobs struct {
	server    *exec.Cmd
	version   string
	redis     asynq.RedisClientOpt
	client    *asynq.Client
	inspector *asynq.Inspector
}

const asynqQueue = "default"

func startAsynq(ctx context.Context, _ string, d disks) (jobSystem, error) {
	program, err := exec.LookPath("redis-server")
	if err != nil {
		return nil, fmt.Errorf("%w: install Redis, for example with `apt install redis-server`", errAbsent)
	}
	banner, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		return nil, err
	}
	version, _, _ := strings.Cut(strings.TrimPrefix(string(banner), "Redis server v="), " sha=")
	port, noPort := localcluster.FreePorts()
	dir, noDir := d.dataDir(0, "redis")
	if err := errors.Join(noPort, noDir); err != nil {
		return nil, err
	}
	a := &asynqJobs{
		version: version,
		server:  exec.Command(program, "--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--dir", dir, "--appendonly", "yes", "--appendfsync", "always", "--save", ""),
		redis:   asynq.RedisClientOpt{Addr: net.JoinHostPort("127.0.0.1", strconv.Itoa(port))},
	}
	if err := localcluster.Spawn(a.server); err != nil {
		return nil, err
	}
	a.client, a.inspector = asynq.NewClient(a.redis), asynq.NewInspector(a.redis)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return a, poll(ctx, func() (bool, error) { return a.client.Ping() == nil, nil })
}

func (a *asynqJobs) Label() string { return "Asynq" }

func (a *asynqJobs) Settings() string {
	return fmt.Sprintf("%s, completed tasks are retained; Redis %s, one node, `appendfsync always`", moduleVersion("github.com/hibiken/asynq"), a.version)
}

// Submit sets a retention period, without which Asynq would not store completed tasks.
func (a *asynqJobs) Submit(ctx context.Context, number int) (func() error, error) {
	task, err := a.client.EnqueueContext(ctx, asynq.NewTask(jobKind, []byte(strconv.Itoa(number))), asynq.Retention(time.Hour))
	return func() error {
		return poll(ctx, func() (bool, error) {
			now, err := a.inspector.GetTaskInfo(asynqQueue, task.ID)
			return err == nil && now.State == asynq.TaskStateCompleted, err
		})
	}, err
}

func (a *asynqJobs) Work(_ context.Context, handlers int, ran func(int)) (func() error, error) {
	worker := asynq.NewServer(a.redis, asynq.Config{Concurrency: handlers, LogLevel: asynq.WarnLevel})
	return func() error { worker.Shutdown(); return nil }, worker.Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		number, err := strconv.Atoi(string(task.Payload()))
		ran(number)
		return err
	}))
}

func (a *asynqJobs) Open(context.Context) (int, error) {
	queue, err := a.inspector.GetQueueInfo(asynqQueue)
	if err != nil {
		return 0, err
	}
	return queue.Pending + queue.Active + queue.Retry + queue.Scheduled, nil
}

func (a *asynqJobs) Clear(context.Context) (int, error) {
	return a.inspector.DeleteAllCompletedTasks(asynqQueue)
}

func (a *asynqJobs) Close() error {
	err := errors.Join(a.client.Close(), a.inspector.Close(), a.server.Process.Kill())
	_ = a.server.Wait() // it was killed
	return err
}
