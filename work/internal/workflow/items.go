package workflow

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// An item of a map that has failed has freed its slot for later items. So when a continue withdraws that
// failure, the item frees its slot at the same turn, and is held until it has one again.

// item is nil for code outside any map.
type item struct {
	slots *slots
	// digest identifies its value and those of the items around it.
	digest string
	// structDigest identifies its own value, if that is a struct.
	structDigest string
	// withdrawnAt is the turn since which it lacks its slot, or 0.
	withdrawnAt, resumedMs uint64
	hasSlot                bool
}

type slots struct {
	workflow       *Workflow
	outer          *item
	limit, running int
	// held has the items that wait for their continue, and queued those that have had it.
	held, queued []*item
	// start begins the next item, and returns false if there is none.
	start func(*item) bool
	// structDigests has those of all items, even of those that have not started.
	structDigests map[string]bool
}

// Map runs an item for each value when it has a slot, and returns their errors. Items that ctx has kept
// from starting count as one more error.
func (w *Workflow) Map(ctx context.Context, values []any, limit int, fn func(index int) error) []error {
	count := len(values)
	digests := digestStructs(values)
	errs := make([]error, count)
	all := &Future{owner: w.current.future}
	started, unfinished := 0, 0
	s := &slots{workflow: w, outer: w.current.item, limit: limit, structDigests: setOf(digests)}
	s.start = func(it *item) bool {
		if started == count || ctx.Err() != nil {
			return false
		}
		index := started
		started++
		unfinished++
		it.structDigest = digests[index]
		run := func() error {
			it.setDigest(values[index])
			return fn(index)
		}
		w.startBranch(it, all.owner, run, func(err error) {
			errs[index] = err
			w.warnOfFailedCleanup(ctx, err)
			// Later items would record a path that the corrected code does not take.
			if err != nil && ctx.Err() == nil && !w.cleansUp(ctx) && !w.attempt().host.FailureOf(err).Final {
				w.crash(fmt.Errorf("an item of work.Map retries the job, unless it handles this error or returns work.Fail: %w", err))
			}
			it.finish()
			unfinished--
			if unfinished == 0 {
				w.resolve(all, false)
			}
		})
		return true
	}
	s.fill()
	if unfinished > 0 {
		w.maps = append(w.maps, s)
		w.awaitAny(context.Background(), []*Future{all}) // the items may have to clean up
		w.maps = slices.DeleteFunc(w.maps, func(other *slots) bool { return other == s })
	}
	if started < count {
		errs[started] = w.rejectIfDone(ctx)
		w.noteDropped(all.owner, fmt.Errorf("item %d of a map did not start: %w", started, errs[started]))
	}
	return errs
}

// setDigest notes the value of the item, so that a replay notices items in another order, such as the
// keys of a map. Only strings, integers and UUIDs count: a deploy may add a field to a struct.
func (it *item) setDigest(value any) {
	if outer := it.slots.outer; outer != nil {
		it.digest = outer.digest
	}
	switch v := reflect.ValueOf(value); {
	case v.Kind() == reflect.String:
		it.digest = Digest(fmt.Append(nil, it.digest, v.String()))
	case v.CanInt(), v.CanUint(), v.Kind() == reflect.Array && v.Type().Elem().Kind() == reflect.Uint8:
		it.digest = Digest(fmt.Appendf(nil, "%s%d", it.digest, value))
	}
}

// digestStructs returns a digest for each struct, and "" for other values.
func digestStructs(values []any) []string {
	digests := make([]string, len(values))
	for i, value := range values {
		if text := valuecheck.Identity(value); text != nil {
			digests[i] = Digest(text)
		}
	}
	return digests
}

// describeStructs joins the struct digests of the item and of those around it, for the journal.
func (it *item) describeStructs() string {
	if it == nil {
		return ""
	}
	return strings.TrimSuffix(it.structDigest+"/"+it.slots.outer.describeStructs(), "/")
}

// displaces reports whether the item, or one around it, has the place of a recorded struct that is now
// elsewhere in its map. Any other difference may come from a deploy that has changed the fields.
func (it *item) displaces(recorded string) bool {
	if it == nil {
		return false
	}
	digest, outer, _ := strings.Cut(recorded, "/")
	moved := digest != "" && digest != it.structDigest && it.slots.structDigests[digest]
	return moved || it.slots.outer.displaces(outer)
}

func (it *item) isHeld() bool { return it != nil && (it.withdrawnAt > 0 || it.slots.outer.isHeld()) }

// resumedAtMs returns the earliest time from which the item's timeouts count.
func (it *item) resumedAtMs() uint64 {
	if it == nil {
		return 0
	}
	return max(it.resumedMs, it.slots.outer.resumedAtMs())
}

// runsIn reports whether the item has one of these slots, or runs inside an item that has.
func (it *item) runsIn(s *slots) bool {
	return it != nil && (it.slots == s && it.hasSlot || it.withdrawnAt == 0 && it.slots.outer.runsIn(s))
}

func (it *item) hold(turn uint64) {
	if it != nil && it.hasSlot {
		it.withdrawnAt = turn
		it.slots.held = append(it.slots.held, it)
		it.freeSlot()
	}
}

func (it *item) takeSlot() {
	s := it.slots
	if it.withdrawnAt > 0 {
		isThis := func(other *item) bool { return other == it }
		s.held = slices.DeleteFunc(s.held, isThis)
		s.queued = slices.DeleteFunc(s.queued, isThis)
		it.withdrawnAt, it.resumedMs = 0, s.workflow.NowMs()
	}
	it.hasSlot = true
	s.running++
}

func (it *item) freeSlot() {
	it.hasSlot = false
	it.slots.running--
	it.slots.fill()
}

func (it *item) finish() {
	if !it.hasSlot { // a branch may outlive the item, and must not stay held
		it.takeSlot()
	}
	it.freeSlot()
}

func (s *slots) fill() {
	for s.running < s.limit {
		next := &item{slots: s}
		if len(s.queued) > 0 {
			next = s.queued[0]
		} else if !s.start(next) {
			break
		}
		next.takeSlot()
	}
	if len(s.held) > 0 && s.running == 0 { // here the whole map had failed
		s.outer.hold(s.held[0].withdrawnAt)
	}
}

// resume applies a continue, which resumes the calls that were withdrawn in some turns.
func (w *Workflow) resume(turns []uint64) {
	w.continuedMs = w.NowMs()
	for _, s := range w.maps {
		s.held = slices.DeleteFunc(s.held, func(it *item) bool {
			_, resumes := slices.BinarySearch(turns, it.withdrawnAt)
			if resumes {
				s.queued = append(s.queued, it)
			}
			return resumes
		})
	}
	for _, s := range w.maps {
		s.fill()
	}
}

// unblockMaps exceeds a limit if the items with the slots may be awaiting a future of a queued one.
func (w *Workflow) unblockMaps() {
	for _, s := range slices.Backward(w.maps) {
		hasSlot := func(c awaitedCall) bool { return c.item.runsIn(s) }
		for len(s.queued) > 0 && !slices.ContainsFunc(w.awaitedCalls(), hasSlot) {
			s.queued[0].takeSlot()
		}
	}
}
