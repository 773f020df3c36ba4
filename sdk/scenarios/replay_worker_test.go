//go:build unix && slow

package scenarios

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// This file is the Go worker of the replay test.

// queues are the limiters that all jobs of the process share.
var queues sync.Map

func serveReplays() error {
	reports, err := os.OpenFile(os.Getenv("SCENARIO_REPORTS"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer reports.Close()
	c, err := client.Dial(nil)
	if err != nil {
		return err
	}
	defer c.Close()
	setting := func(name string) time.Duration {
		n, _ := strconv.Atoi(os.Getenv(name))
		return time.Duration(n) * time.Millisecond
	}
	w := work.NewWorker(c, work.WithConcurrency(1000),
		work.WithLeaseTTL(setting("SCENARIO_LEASE_MS")), work.WithDrainTimeout(setting("SCENARIO_DRAIN_MS")))
	handle := func(ctx context.Context, run *work.Run, h handler) (choices, error) {
		r := &handlerRun{handler: h, run: run, id: rand.Text()[:6], reports: reports}
		return r.handle(ctx)
	}
	work.HandleWith(w, lenientKind, handle, work.Checkable())
	work.HandleWith(w, strictKind, handle, work.HandlerVersion(1), work.Checkable())
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return w.Run(ctx)
}

// handlerRun is one run of a handler.
type handlerRun struct {
	handler
	run     *work.Run
	id      string
	reports *os.File
}

// function is one run of the handler or of a step's function.
type function struct {
	*handlerRun
	mu      sync.Mutex
	choices choices
	// steps counts the steps of its own sequence that have succeeded, which a cleanup has to undo.
	steps int
	// later is an act that follows the current operation of that sequence.
	later []*node
}

func (r *handlerRun) report(what, name, value string, cut bool) {
	line, _ := json.Marshal(report{r.Number, r.id, r.run.Attempt(), what, name, value, cut, time.Now().UnixMilli()})
	if _, err := r.reports.Write(append(line, '\n')); err != nil {
		os.Exit(1) // the test has ended
	}
}

func (r *handlerRun) handle(ctx context.Context) (choices, error) {
	r.report("begin", r.run.ID(), "", false)
	made, err := r.call(ctx, r.Ops, r.Cleanup)
	r.report("return", "", outcomeOf("", err), ctx.Err() != nil)
	return made, err
}

// call runs the operations of a function, and its cleanup if the job is canceled.
func (r *handlerRun) call(ctx context.Context, ops []*node, cleanup *node) (choices, error) {
	f := &function{handlerRun: r, choices: choices{}}
	var err error
	for _, n := range ops {
		if err = f.sequence(ctx, n); err != nil {
			break
		}
		if err = f.sequence(ctx, f.later...); err != nil {
			break
		}
		f.later = nil
		if n.Op == "step" {
			f.steps++
		}
	}
	if _, canceled := r.run.CancelRequested(); canceled && ctx.Err() != nil && cleanup != nil && !errors.Is(err, work.ErrWaiting) {
		ctx, interruption := context.WithoutCancel(ctx), cmp.Or(err, ctx.Err())
		err = f.decide(ctx, cleanup, strconv.Itoa(f.steps))
		if err == nil {
			err = f.sequence(ctx, cleanup.Ops...)
		}
		err = cmp.Or(err, interruption)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.choices), err
}

func outcomeOf(value string, err error) string {
	if failed, ok := errors.AsType[*work.StepError](err); ok {
		return "!" + failed.Code
	}
	if err != nil {
		return "!ended"
	}
	return value
}

func isStepError(err error) bool {
	_, ok := errors.AsType[*work.StepError](err)
	return ok
}

func (f *function) note(made choices) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.Copy(f.choices, made)
}

func (f *function) sequence(ctx context.Context, ops ...*node) error {
	for _, n := range ops {
		if f.Polite && ctx.Err() != nil {
			f.report("between", n.Name, "", true)
			return ctx.Err()
		}
		if err := f.perform(ctx, n); err != nil && !(n.Catch && isStepError(err)) {
			return err
		}
	}
	return nil
}

func (f *function) perform(ctx context.Context, n *node) error {
	switch n.Op {
	case "step":
		return f.step(ctx, n)
	case "delay":
		return f.delay(ctx, n)
	case "timer", "signal", "child":
		return f.observe(ctx, n, func() (string, error) { return "", f.future(ctx, n).await(ctx) })
	case "children":
		return f.observe(ctx, n, func() (string, error) { return "", f.children(ctx, n) })
	case "poll":
		return f.observe(ctx, n, func() (string, error) { return "", f.poll(ctx, n) })
	case "all":
		return f.all(ctx, n)
	case "background":
		return f.background(ctx, n)
	case "map":
		_, err := work.Map(ctx, f.run, n.Name, n.Branches, n.Limit, func(ctx context.Context, ops []*node) (any, error) {
			f.report("acquire", n.Name, ops[0].Name, false)
			defer f.report("release", n.Name, ops[0].Name, false)
			return nil, f.sequence(ctx, ops...)
		})
		return err
	case "queue":
		queue, _ := queues.LoadOrStore(n.Style, make(chan struct{}, 1))
		return f.limited(work.Scope(ctx, n.Name), n, queue.(chan struct{}), n.Ops)
	case "race":
		return f.race(ctx, n)
	case "timeout":
		return f.timeout(ctx, n)
	case "select":
		return f.choose(ctx, n)
	case "version":
		return f.version(ctx, n)
	case "fail":
		if f.run.Attempt() > uint64(n.Limit) {
			return nil
		}
		f.report("fail", n.Name, "", false)
		return work.Code("flaky", nil)
	}
	return work.Fail("unknown_op", errors.New(n.Op))
}

// sleep waits for a random share of ms, from 1-spread to 1+spread.
func (f *function) sleep(ctx context.Context, n *node, spread float64) error {
	d := time.Duration(float64(n.Ms) * (1 - spread + 2*spread*mathrand.Float64()) * float64(time.Millisecond))
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func (f *function) delay(ctx context.Context, n *node) error {
	if !f.Polite {
		ctx = context.WithoutCancel(ctx)
	}
	err := f.sleep(ctx, n, 0.9)
	if err != nil {
		f.report("between", n.Name, "", true)
	}
	return err
}

// decide reports a choice, and acts on it.
func (f *function) decide(ctx context.Context, n *node, choice string) error {
	f.report("decide", n.Name, choice, false)
	f.note(choices{n.Name: choice})
	act := *n.Act
	if !n.OneName {
		act.Name += " " + choice
	}
	if n.Later {
		f.later = []*node{&act}
		return nil
	}
	return f.sequence(ctx, &act)
}
