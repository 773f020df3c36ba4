//go:build unix && slow

package scenarios

import (
	"context"
	"crypto/rand"
	mathrand "math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// This file has the operations that make durable calls.

const (
	largeBytes = 1<<20 + 1000
	// mostPolls is far more than a child needs.
	mostPolls = 1000
)

// stepValue is the result of a step. The token identifies the run of its function.
type stepValue struct {
	Token   string  `json:"token"`
	Choices choices `json:"choices"`
	Padding string  `json:"padding"`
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
	version := f.run.HandlerVersion()
	if version == 0 {
		err := f.observe(ctx, n, func() (_ string, err error) {
			version, err = work.Version(ctx, f.run, n.Name, 1) //lint:ignore SA1019 stored journals have version markers
			return strconv.Itoa(version), err
		})
		if err != nil {
			return err
		}
	}
	return f.decide(ctx, n, strconv.Itoa(version))
}
