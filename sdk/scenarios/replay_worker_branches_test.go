//go:build unix && slow

package scenarios

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file has the operations that use goroutines and native timeouts.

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

// background runs its first branch on the caller's goroutine, and the second beside it.
func (f *function) background(ctx context.Context, n *node) error {
	if n.Style == "scoped" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
	}
	finished := make(chan error, 1)
	go func() { finished <- f.sequence(ctx, n.Branches[1]...) }()
	if err := f.sequence(ctx, n.Branches[0]...); err != nil {
		return err
	}
	return <-finished
}

func (f *function) limited(ctx context.Context, n *node, slots chan struct{}, ops []*node) error {
	slots <- struct{}{}
	defer func() { <-slots }()
	f.report("acquire", n.Name, ops[0].Name, false)
	defer f.report("release", n.Name, ops[0].Name, false)
	return f.sequence(ctx, ops...)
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
	inner, abandon := ctx, func() {}
	if n.Losers == "abandon" {
		inner, abandon = context.WithCancel(ctx)
	}
	finishes := make(chan error, len(n.Branches))
	for i := range n.Branches {
		go func() { finishes <- f.branch(inner, n, i) }()
	}
	var first error
	running := len(n.Branches)
	for ; first == nil && running > 0; running-- {
		first = <-finishes
	}
	abandon()
	if err := f.decideRace(ctx, n, first); err != nil || n.Losers != "join" {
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
