//go:build unix && slow

package scenarios

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// This file is the Go worker of the replay test. README.md specifies its handlers and reports. It is
// also compiled against the last release, so newer calls belong in replay_api_test.go.

// handler is the input of a job.
type handler struct {
	Number  int     `json:"number"`
	Polite  bool    `json:"polite,omitempty"`
	Ops     []*node `json:"ops"`
	Cleanup *node   `json:"cleanup,omitempty"`
}

// node is an operation of a handler. Its name is unique among all handlers.
type node struct {
	Op       string    `json:"op"`
	Name     string    `json:"name"`
	Ms       int       `json:"ms,omitempty"`
	Fail     string    `json:"fail,omitempty"`
	Catch    bool      `json:"catch,omitempty"`
	Stubborn bool      `json:"stubborn,omitempty"`
	Large    bool      `json:"large,omitempty"`
	Reply    string    `json:"reply,omitempty"`
	Style    string    `json:"style,omitempty"`
	Losers   string    `json:"losers,omitempty"`
	Limit    int       `json:"limit,omitempty"`
	OneName  bool      `json:"one_name,omitempty"`
	Rounds   [][]int   `json:"rounds,omitempty"`
	Ops      []*node   `json:"ops,omitempty"`
	Branches [][]*node `json:"branches,omitempty"`
	Act      *node     `json:"act,omitempty"`
	Undo     *node     `json:"undo,omitempty"`
}

// report is what a worker tells the test about one run of a handler.
type report struct {
	Handler int    `json:"handler"`
	Run     string `json:"run"`
	Attempt uint64 `json:"attempt"`
	Type    string `json:"type"`
	Name    string `json:"name"`
	Value   string `json:"value"`
	// Cut means that the caller's context was done, or its task canceled.
	Cut  bool  `json:"cut"`
	AtMs int64 `json:"at_ms"`
}

// choices has the choice of each decision, by its name.
type choices = map[string]string

// stepValue is the result of a step. The token identifies the run of its function.
type stepValue struct {
	Token   string  `json:"token"`
	Choices choices `json:"choices"`
	Padding string  `json:"padding"`
}

const (
	lenientKind = "lenient"
	strictKind  = "strict"

	largeBytes = 1<<20 + 1000
	// lateMs is by how much a delay has to be overdue to be reported.
	lateMs = 1500
	// mostPolls is far more than a child needs.
	mostPolls = 1000
)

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
	work.Handle(w, lenientKind, handle)
	handleStrictly(w, strictKind, handle)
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
}

func (r *handlerRun) report(what, name, value string, cut bool) {
	line, _ := json.Marshal(report{r.Number, r.id, r.run.Attempt(), what, name, value, cut, time.Now().UnixMilli()})
	if _, err := r.reports.Write(append(line, '\n')); err != nil {
		os.Exit(1) // the test has ended
	}
}

func (r *handlerRun) handle(ctx context.Context) (choices, error) {
	r.report("begin", r.run.ID(), os.Getenv("SCENARIO_RELEASE"), false)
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
	case "map":
		return mapItems(ctx, f.run, n.Name, n.Branches, n.Limit, func(ctx context.Context, ops []*node) error {
			f.report("acquire", n.Name, ops[0].Name, false)
			defer f.report("release", n.Name, ops[0].Name, false)
			return f.sequence(ctx, ops...)
		})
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
	due := time.Now().Add(d)
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
	}
	if time.Since(due) > lateMs*time.Millisecond {
		f.report("late", n.Name, "", false)
	}
	return nil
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

// observe reports a durable call and its outcome.
func (f *function) observe(ctx context.Context, n *node, call func() (string, error)) error {
	f.report("call", n.Name, "", ctx.Err() != nil)
	value, err := call()
	f.report("got", n.Name, outcomeOf(value, err), ctx.Err() != nil)
	return err
}

func (f *function) step(ctx context.Context, n *node) error {
	return f.observe(ctx, n, func() (string, error) {
		value, err := work.Do(ctx, f.run, n.Name, func(ctx context.Context) (stepValue, error) {
			f.report("start", n.Name, work.IdempotencyKey(ctx), false)
			value, err := f.effect(ctx, n)
			f.report("end", n.Name, outcomeOf(value.Token, err), ctx.Err() != nil)
			if err == nil && n.Fail == "final" {
				err = work.Fail(value.Token, nil)
			}
			return value, err
		})
		f.note(value.Choices)
		return value.Token, err
	})
}

func (f *function) effect(ctx context.Context, n *node) (value stepValue, err error) {
	value.Token = rand.Text()[:6]
	if n.Large {
		value.Padding = strings.Repeat("x", largeBytes)
	}
	switch {
	case n.Ops != nil:
		value.Choices, err = f.call(ctx, n.Ops, n.Undo)
	case n.Stubborn:
		err = f.sleep(context.WithoutCancel(ctx), n, 0.3)
	default:
		err = f.sleep(ctx, n, 0.3)
	}
	if err == nil && n.Fail == "flaky" && mathrand.IntN(2) == 0 {
		f.report("fail", n.Name, "", false)
		err = work.Code("flaky", nil)
	}
	return value, err
}

// anyFuture is a future whose value does not matter.
type anyFuture struct {
	work.Awaitable
	await func(context.Context) error
}

func anyFutureOf[T any](future *work.Future[T]) anyFuture {
	return anyFuture{future, func(ctx context.Context) error {
		_, err := future.Await(ctx)
		return err
	}}
}

func (f *function) future(ctx context.Context, n *node) anyFuture {
	switch n.Op {
	case "timer":
		return anyFutureOf(work.Timer(ctx, f.run, n.Name, time.Duration(n.Ms)*time.Millisecond))
	case "signal":
		f.report("listen", n.Name, "", false)
		return anyFutureOf(work.OnSignal[bool](ctx, f.run, n.Name))
	}
	return anyFutureOf(f.spawn(ctx, n))
}

func (f *function) spawn(ctx context.Context, n *node) *work.Future[choices] {
	input := handler{Number: f.Number, Ops: n.Ops}
	return work.Spawn[choices](ctx, f.run, n.Name, f.run.Kind(), input,
		work.Attempts(0), work.Backoff(50*time.Millisecond, 200*time.Millisecond))
}

func (f *function) children(ctx context.Context, n *node) error {
	var children []*work.Future[choices]
	for _, child := range n.Ops {
		children = append(children, f.spawn(ctx, child))
	}
	group := work.Join[choices]
	if n.Style == "settle" {
		group = work.Settle[choices]
	}
	_, err := group(ctx, children...).Await(ctx)
	return err
}

// poll waits for a child under a timeout, again and again, or once and then with Settle.
func (f *function) poll(ctx context.Context, n *node) error {
	child := f.spawn(ctx, n.Ops[0])
	for range mostPolls {
		limited, cancel := context.WithTimeout(ctx, time.Duration(n.Ms)*time.Millisecond)
		_, err := child.Await(limited)
		cancel()
		if outcomeOf("", err) != "!interrupted" || ctx.Err() != nil {
			return err
		}
		if n.Style == "settle" {
			_, err := work.Settle(ctx, child).Await(ctx)
			return err
		}
	}
	return work.Fail("spins", nil)
}

func (f *function) all(ctx context.Context, n *node) error {
	group := new(errgroup.Group)
	if n.Style == "group" {
		group, ctx = errgroup.WithContext(ctx)
	}
	slots := make(chan struct{}, n.Limit)
	for _, ops := range n.Branches {
		group.Go(func() error {
			if n.Limit == 0 {
				return f.sequence(ctx, ops...)
			}
			if err := f.sequence(ctx, ops[0]); err != nil {
				return err
			}
			return f.limited(ctx, n, slots, ops[1:])
		})
	}
	return group.Wait()
}

func (f *function) limited(ctx context.Context, n *node, slots chan struct{}, ops []*node) error {
	slots <- struct{}{}
	defer func() { <-slots }()
	f.report("acquire", n.Name, ops[0].Name, false)
	defer f.report("release", n.Name, ops[0].Name, false)
	return f.sequence(ctx, ops...)
}

// decide reports a choice, and acts on it.
func (f *function) decide(ctx context.Context, n *node, choice string) error {
	f.report("decide", n.Name, choice, false)
	f.note(choices{n.Name: choice})
	act := *n.Act
	if !n.OneName {
		act.Name += " " + choice
	}
	return f.sequence(ctx, &act)
}

// finish is how a branch of a race or timeout has ended. It is an error so that an errgroup can report it.
type finish struct {
	branch int
	err    error
}

func (e *finish) Error() string { return fmt.Sprint("branch ", e.branch, ": ", e.err) }

// branch runs a branch of a race, and returns nil unless that can decide the race.
func (f *function) branch(ctx context.Context, n *node, i int) error {
	ops := n.Branches[i]
	// The last delay of a branch that fails is a slow deferred call.
	if last := ops[len(ops)-1]; n.Style == "error" && last.Op == "delay" {
		defer func() { _ = f.sleep(context.WithoutCancel(ctx), last, 0.9) }()
		ops = ops[:len(ops)-1]
	}
	err := f.sequence(ctx, ops...)
	if err == nil && n.Style == "error" {
		return nil
	}
	return &finish{i, err}
}

func (f *function) race(ctx context.Context, n *node) error {
	f.report("open", n.Name, "", false)
	if n.Losers == "cancel" {
		group, inner := errgroup.WithContext(ctx)
		for i := range n.Branches {
			group.Go(func() error { return f.branch(inner, n, i) })
		}
		return f.decideRace(ctx, n, group.Wait())
	}
	finishes := make(chan error, len(n.Branches))
	for i := range n.Branches {
		go func() { finishes <- f.branch(ctx, n, i) }()
	}
	var first error
	running := len(n.Branches)
	for ; first == nil && running > 0; running-- {
		first = <-finishes
	}
	if err := f.decideRace(ctx, n, first); err != nil || n.Losers == "leave" {
		return err
	}
	for range running {
		if ended, ok := (<-finishes).(*finish); ok && ended.err != nil && !isStepError(ended.err) {
			return ended.err
		}
	}
	return nil
}

func (f *function) decideRace(ctx context.Context, n *node, first error) error {
	ended, ok := first.(*finish)
	switch {
	case !ok:
		return f.decide(ctx, n, "none")
	case ended.err != nil && (ctx.Err() != nil || !isStepError(ended.err)):
		return ended.err
	}
	return f.decide(ctx, n, strconv.Itoa(ended.branch))
}

func (f *function) timeout(ctx context.Context, n *node) error {
	f.report("open", n.Name, "", false)
	limited, cancel := context.WithTimeout(ctx, time.Duration(n.Ms)*time.Millisecond)
	defer cancel()
	if n.Losers == "cancel" {
		err := f.sequence(limited, n.Ops...)
		switch {
		case err != nil && (ctx.Err() != nil || !isStepError(err) && err != context.DeadlineExceeded):
			return err
		case err != nil || n.Style == "block" && errors.Is(limited.Err(), context.DeadlineExceeded):
			return f.decide(ctx, n, "timeout")
		}
		return f.decide(ctx, n, "ok")
	}
	finished := make(chan error, 1)
	go func() { finished <- f.sequence(ctx, n.Ops...) }()
	select {
	case err := <-finished:
		if err != nil {
			return err
		}
		return f.decide(ctx, n, "ok")
	case <-time.After(time.Duration(n.Ms) * time.Millisecond):
	}
	if err := f.decide(ctx, n, "timeout"); err != nil || n.Losers == "leave" {
		return err
	}
	return <-finished
}

func (f *function) choose(ctx context.Context, n *node) error {
	var winners string
	err := f.observe(ctx, n, func() (string, error) {
		var futures []work.Awaitable
		for _, member := range n.Ops {
			futures = append(futures, f.future(ctx, member).Awaitable)
		}
		for _, round := range n.Rounds {
			first, err := work.Select(ctx, futures[round[0]], futures[round[1]])
			if err != nil {
				return "", err
			}
			if first == futures[round[0]] {
				winners += strconv.Itoa(round[0])
			} else {
				winners += strconv.Itoa(round[1])
			}
		}
		return winners, nil
	})
	if err != nil {
		return err
	}
	return f.decide(ctx, n, winners)
}

func (f *function) version(ctx context.Context, n *node) error {
	version := handlerVersion(f.run)
	if version == 0 {
		err := f.observe(ctx, n, func() (_ string, err error) {
			version, err = work.Version(ctx, f.run, n.Name, 1) //lint:ignore SA1019 released programs use it
			return strconv.Itoa(version), err
		})
		if err != nil {
			return err
		}
	}
	return f.decide(ctx, n, strconv.Itoa(version))
}
