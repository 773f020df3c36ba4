package workflowtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/work"
)

// The kinds of the jobs that run a block of a saga. Their input is the block's number.
const sagaWorkflowKind, sagaPlainKind = "saga", "plain-saga"

// declined is the variant of a step that reports its failure as a result, so the error is the workflow's own.
const declined = "declined"

// block is a part of a generated saga. Unlike a [statement], it knows what its steps mean.
type block struct {
	// kind is that of a step (pay, ship, refund or notify), bug, or says how the parts run.
	kind    string
	number  int
	variant string
	parts   []*block
	// payments has those that a shipment needs, or the one that a refund or a notification concerns.
	payments []*block
}

func (b *block) name() string { return b.kind + " " + strconv.Itoa(b.number) }

func (b *block) String() string {
	text := b.name()
	if b.kind == "refund" {
		text += " of " + strconv.Itoa(b.payments[0].number)
	}
	if b.variant != "" {
		text += " " + b.variant
	}
	if len(b.parts) == 0 {
		return text
	}
	var parts []string
	for _, part := range b.parts {
		parts = append(parts, part.String())
	}
	return text + "(" + strings.Join(parts, ", ") + ")"
}

// contains reports whether a step or a block is the block itself or lies inside it.
func (b *block) contains(other *block) bool {
	return b == other || slices.ContainsFunc(b.parts, func(part *block) bool { return part.contains(other) })
}

// saga is a generated program that pays for orders, ships them, and refunds them after an error.
type saga struct {
	root *block
	// blocks has all of them, by their numbers.
	blocks []*block
	random *rand.Rand
	// hasBugs implies that each refund is in a cleanup, since the journal shows no other refund after a bug.
	hasBugs bool
	// plainShare is how many of its jobs are plain.
	plainShare float64
}

// place is where a block is generated.
type place struct {
	depth    int
	payments []*block
}

func generateSaga(seed uint64) *saga {
	s := &saga{random: rand.New(rand.NewPCG(seed, 2))}
	s.hasBugs = s.chance(0.2)
	s.plainShare = choose(s.random, 0, 0, 0.7, 1)
	s.root = s.job(place{depth: choose(s.random, 1, 2, 2, 3)}, s.forward)
	return s
}

func (s *saga) chance(probability float64) bool { return s.random.Float64() < probability }

func (s *saga) add(kind, variant string, parts ...*block) *block {
	b := &block{kind: kind, number: len(s.blocks), variant: variant, parts: parts}
	s.blocks = append(s.blocks, b)
	return b
}

func (s *saga) step(kind string, payments ...*block) *block {
	b := s.add(kind, "")
	b.payments = payments
	return b
}

func (s *saga) job(at place, body func(place) *block) *block {
	if s.chance(s.plainShare) {
		return s.add("job", sagaPlainKind, body(at))
	}
	return s.add("job", sagaWorkflowKind, body(at))
}

func (s *saga) forward(at place) *block {
	if at.depth == 0 {
		if s.hasBugs && s.chance(0.5) {
			return s.add("bug", "")
		}
		ship := s.step("ship", at.payments...)
		if s.hasBugs {
			ship.variant = declined
		}
		return ship
	}
	at.depth--
	kinds := []string{"order", "order", "order", "sequence", "loop", "map", "map", "batch", "job", "parallel", "timeout"}
	switch kind := choose(s.random, kinds...); kind {
	case "order":
		return s.order(at)
	case "batch":
		return s.batch(at)
	case "job":
		return s.job(at, s.item)
	case "timeout":
		return s.add(kind, "", s.item(at))
	case "map":
		return s.add(kind, choose(s.random, "1", "2", "3"), s.items(at)...)
	case "parallel":
		return s.add(kind, choose(s.random, "settling", "canceling"), s.items(at)...)
	default:
		return s.add(kind, "", s.items(at)...)
	}
}

func (s *saga) item(at place) *block {
	if s.chance(0.4) {
		at.depth = max(at.depth-1, 0)
		return s.order(at)
	}
	return s.forward(at)
}

func (s *saga) items(at place) (items []*block) {
	for range choose(s.random, 2, 2, 3) {
		items = append(items, s.item(at))
	}
	return items
}

func (s *saga) order(at place) *block {
	payments := []*block{s.step("pay")}
	if s.chance(0.4) {
		payments = append(payments, s.step("pay"))
	}
	at.payments = slices.Concat(at.payments, payments)
	pay := s.add("sequence", "", payments...)
	if s.chance(0.15) { // the guide's way to keep a refund from overtaking its payment
		pay = s.add("cleanup", "", pay)
	}
	ship := s.step("ship", at.payments...)
	if at.depth > 0 || s.hasBugs {
		ship = s.add("sequence", "", s.forward(at), ship)
	}
	undo := s.undo(at, payments)
	returns := choose(s.random, "cause", "cause", "both", "both", "latest", "own", "nothing")
	if s.chance(0.3) { // a payment that has failed may have been made all the same
		return s.add("try", returns, s.add("sequence", "", pay, ship), undo)
	}
	return s.add("sequence", "", pay, s.add("try", returns, ship, undo))
}

// batch has one map for the payments of its orders, one for their shipments, and one for the refunds.
func (s *saga) batch(at place) *block {
	limit := choose(s.random, "1", "2")
	pay, ship, undo := s.add("map", limit), s.add("map", limit), s.add("map", limit)
	for range 2 {
		payment := s.step("pay")
		pay.parts = append(pay.parts, payment)
		ship.parts = append(ship.parts, s.step("ship", slices.Concat(at.payments, []*block{payment})...))
		refund := s.step("refund", payment)
		if s.hasBugs || s.chance(0.5) {
			refund = s.add("cleanup", "", refund)
		}
		undo.parts = append(undo.parts, refund)
	}
	return s.add("batch", "", pay, ship, undo)
}

func (s *saga) undo(at place, payments []*block) *block {
	var refunds []*block
	for _, payment := range slices.Backward(payments) {
		refund := s.step("refund", payment)
		if s.chance(0.15) {
			refund = s.job(at, func(place) *block { return refund })
		}
		refunds = append(refunds, refund)
	}
	if s.chance(0.2) {
		refunds = append(refunds, s.step("notify", payments[0]))
	}
	undo := s.add(choose(s.random, "sequence", "loop"), choose(s.random, "", "", "numbered"), refunds...)
	if s.hasBugs || s.chance(0.6) {
		if s.chance(0.2) {
			undo = s.add("timeout", "", undo)
		}
		undo = s.add("cleanup", "", undo)
	}
	if s.chance(0.2) {
		return s.add(choose(s.random, "sequence", "loop"), "", undo, s.step("notify", payments[0]))
	}
	return undo
}

// sagaRun runs the function of one job once.
type sagaRun struct {
	*shop
	run *work.Run
	// seen gets the ends of calls. That of a rehearsal is thrown away.
	seen    *replayLog
	isPlain bool
}

type cleanupKey struct{}

func (r sagaRun) execute(ctx context.Context, b *block) error {
	switch b.kind {
	case "bug":
		return r.bug()
	case "sequence", "loop":
		return r.inOrder(ctx, b)
	case "map":
		return r.mapOver(ctx, b, func(ctx context.Context, i int) error { return r.execute(ctx, b.parts[i]) })
	case "batch":
		return r.batch(ctx, b.parts[0], b.parts[1], b.parts[2])
	case "parallel":
		return r.inParallel(ctx, b)
	case "try":
		return r.try(ctx, b)
	case "cleanup":
		return r.execute(context.WithValue(context.WithoutCancel(ctx), cleanupKey{}, true), b.parts[0])
	case "timeout":
		ctx, cancel := work.WithTimeout(ctx, r.run, b.name(), 250*time.Millisecond)
		defer cancel()
		return r.execute(ctx, b.parts[0])
	case "job":
		return r.call(ctx, b, func() (string, error) {
			return work.Spawn[string](ctx, r.run, b.name(), b.variant, b.number, sagaOptions()...).Await(ctx)
		})
	}
	return r.call(ctx, b, func() (string, error) {
		return work.Do(ctx, r.run, b.name(), func(ctx context.Context) (string, error) { return r.serve(ctx, r.run.ID(), b) },
			work.StepAttempts(2), work.StepBackoff(40*time.Millisecond, 40*time.Millisecond))
	})
}

func sagaOptions() []work.Option {
	return []work.Option{work.Attempts(2), work.Backoff(10*time.Millisecond, 10*time.Millisecond), work.CleanupTimeout(time.Minute)}
}

func (r sagaRun) call(ctx context.Context, b *block, call func() (key string, _ error)) error {
	if r.isPlain && !isBranch(ctx) {
		retry.Sleep(ctx, r.ownTime(b))
	}
	wasRejected := ctx.Err() != nil
	key, err := call()
	if !wasRejected && !errors.Is(err, work.ErrWaiting) {
		r.noteEnd(r.seen, callEnd{block: b, path: pathOf(ctx, b.name()), key: key, err: err, inCleanup: ctx.Value(cleanupKey{}) != nil})
	}
	if strings.HasPrefix(key, declined) {
		return work.Fail(declined, nil)
	}
	return err
}

// ownTime is how long a plain handler is busy before a call, which differs between attempts.
func (r sagaRun) ownTime(b *block) time.Duration {
	random := rand.New(rand.NewPCG(r.seed+r.run.Attempt()<<32, uint64(b.number)))
	return choose[time.Duration](random, 0, 0, 2, 20, 100) * time.Millisecond
}

// inOrder stops a sequence at its first error, and collects the errors of a loop.
func (r sagaRun) inOrder(ctx context.Context, b *block) (errs error) {
	for i, part := range b.parts {
		if errs != nil {
			r.noteReaction(r.seen)
		}
		partCtx := ctx
		if b.variant == "numbered" { // these scopes look like the items of a map
			partCtx = scope(ctx, strconv.Itoa(i))
		}
		err := r.execute(partCtx, part)
		if err != nil && b.kind == "sequence" || errors.Is(err, work.ErrWaiting) {
			return err
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

func (r sagaRun) mapOver(ctx context.Context, b *block, item func(context.Context, int) error) error {
	limit, _ := strconv.Atoi(b.variant) // the generator has chosen a number
	indexes := []int{0, 1, 2}[:len(b.parts)]
	_, err := work.Map(ctx, r.run, b.name(), indexes, limit, func(ctx context.Context, i int) (struct{}, error) {
		return struct{}{}, item(withPrefix(asBranch(ctx), b.name()+"/"+strconv.Itoa(i)), i)
	})
	return err
}

func (r sagaRun) batch(ctx context.Context, pay, ship, undo *block) error {
	if err := r.execute(ctx, pay); err != nil {
		return err
	}
	causes := make([]error, len(ship.parts))
	cause := r.mapOver(ctx, ship, func(ctx context.Context, i int) error {
		causes[i] = r.execute(ctx, ship.parts[i])
		return causes[i]
	})
	if cause == nil || errors.Is(cause, work.ErrWaiting) {
		return cause
	}
	r.noteReaction(r.seen)
	return errors.Join(cause, r.mapOver(ctx, undo, func(ctx context.Context, i int) error {
		if causes[i] == nil {
			return nil
		}
		return r.execute(ctx, undo.parts[i])
	}))
}

// inParallel waits for all branches, so that none ships during the refund of an order around it.
func (r sagaRun) inParallel(ctx context.Context, b *block) error {
	branchCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var branches []*branch
	var errs error
	for _, part := range b.parts {
		branches = append(branches, work.Go(branchCtx, r.run, func(ctx context.Context) (struct{}, error) {
			err := r.execute(asBranch(ctx), part)
			if errs == nil || b.variant == "settling" {
				errs = errors.Join(errs, err)
			}
			if err != nil && b.variant == "canceling" {
				cancel()
			}
			return struct{}{}, nil
		}))
	}
	err := await(ctx, work.Settle(ctx, branches...))
	return errors.Join(errs, err)
}

func (r sagaRun) try(ctx context.Context, b *block) error {
	cause := r.execute(ctx, b.parts[0])
	if cause == nil || errors.Is(cause, work.ErrWaiting) {
		return cause
	}
	r.noteReaction(r.seen)
	undoErr := r.execute(ctx, b.parts[1])
	switch {
	case errors.Is(undoErr, work.ErrWaiting), b.variant == "latest" && undoErr != nil, b.variant == "nothing":
		return undoErr
	case b.variant == "both":
		return errors.Join(cause, undoErr)
	case b.variant == "own":
		return work.Fail("undone", fmt.Errorf("%s has failed", b.name()))
	}
	return cause
}
