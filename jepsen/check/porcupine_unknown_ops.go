package check

import (
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/anishathalye/porcupine"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// stepper returns the possible states after an operation: none if its response is impossible, and
// several if they depend on its unknown outcome.
type stepper[S comparable] func(state S, o *history.Op) []S

// branch is a possible state of a process, with the unknown operations that led to it.
type branch[S comparable] struct {
	state S
	// used has the sorted indexes of those operations, and called is the latest of their invocation
	// times.
	used   []int
	called int64
}

// branches is the set of possible states of a process after a sequence of known operations.
// Porcupine orders only the known operations, because each unknown one would double its search
// space. An unknown operation takes effect just before the first known one that may have observed
// it, or never.
type branches[S comparable] []branch[S]

// modelOf builds a Porcupine model from the step function of one process.
func modelOf[S comparable](step stepper[S], unknown []*history.Op) porcupine.Model {
	seed := maphash.MakeSeed()
	return porcupine.Model{
		Init: func() any { return branches[S]{{}} },
		Step: func(state, input, _ any) (bool, any) {
			next := state.(branches[S]).step(step, input.(*history.Op), unknown)
			return len(next) > 0, next
		},
		Equal:             func(a, b any) bool { return a.(branches[S]).equal(b.(branches[S])) },
		Hash:              func(state any) uint64 { return state.(branches[S]).hash(seed) },
		DescribeOperation: describeOperation,
		DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
	}
}

// step applies a known operation.
func (all branches[S]) step(step stepper[S], o *history.Op, unknown []*history.Op) branches[S] {
	next := make(branchSet[S])
	for _, before := range all.before(step, o, unknown) {
		for _, state := range step(before.state, o) {
			next.add(branch[S]{state, before.used, before.called})
		}
	}
	return next.all()
}

// before returns the branches in which any unknown operations took effect before o. Only those
// invoked before o returned qualify.
func (all branches[S]) before(step stepper[S], o *history.Op, unknown []*history.Op) branches[S] {
	possible := make(branchSet[S])
	var tried branches[S]
	for _, b := range all {
		if b.called <= o.ReturnNs && possible.add(b) {
			tried = append(tried, b)
		}
	}
	for len(tried) > 0 {
		var found branches[S]
		for _, b := range tried {
			for _, u := range unknown {
				if u.InvokeNs > o.ReturnNs {
					break // they are in invocation order
				}
				if _, used := slices.BinarySearch(b.used, u.Index); used {
					continue
				}
				for _, state := range step(b.state, u) {
					if state == b.state {
						continue
					}
					if after := b.after(state, u); possible.add(after) {
						found = append(found, after)
					}
				}
			}
		}
		tried = found
	}
	return possible.all()
}

// after returns the branch in which u has also taken effect.
func (b branch[S]) after(state S, u *history.Op) branch[S] {
	at, _ := slices.BinarySearch(b.used, u.Index)
	return branch[S]{state, slices.Insert(slices.Clone(b.used), at, u.Index), max(b.called, u.InvokeNs)}
}

// covers reports whether b allows every future of another branch with the same state.
func (b branch[S]) covers(other branch[S]) bool { return within(b.used, other.used) }

// branchSet indexes branches by state, omitting those that another branch covers.
type branchSet[S comparable] map[S][]branch[S]

// add adds b, replacing the branches that it covers. It returns false if b is itself covered.
func (set branchSet[S]) add(b branch[S]) bool {
	have := set[b.state]
	if slices.ContainsFunc(have, func(other branch[S]) bool { return other.covers(b) }) {
		return false
	}
	set[b.state] = append(slices.DeleteFunc(have, b.covers), b)
	return true
}

func (set branchSet[S]) all() (all branches[S]) {
	for _, some := range set {
		all = append(all, some...)
	}
	return all
}

// equal reports whether both have the same branches, in any order.
func (all branches[S]) equal(others branches[S]) bool {
	if len(all) != len(others) {
		return false
	}
	set := make(branchSet[S], len(all))
	for _, b := range all {
		set[b.state] = append(set[b.state], b)
	}
	return !slices.ContainsFunc(others, func(other branch[S]) bool {
		return !slices.ContainsFunc(set[other.state], func(b branch[S]) bool { return slices.Equal(b.used, other.used) })
	})
}

// hash does not depend on the order of the branches.
func (all branches[S]) hash(seed maphash.Seed) (sum uint64) {
	for _, b := range all {
		h := maphash.Comparable(seed, b.state)
		for _, i := range b.used {
			h = h*31 + uint64(i)
		}
		sum ^= h
	}
	return sum
}
