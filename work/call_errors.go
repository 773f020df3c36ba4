package work

import (
	"cmp"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

func stepErrorOf(entry *journal.Entry) error {
	return &StepError{Step: entry.Path.Awaited().String(), Code: entry.Error.Code, Message: entry.Error.Message, path: entry.Path}
}

// stepErrorPaths returns the paths of all step errors that err wraps.
func stepErrorPaths(err error) (paths []journal.Path) {
	for _, wrapped := range errorTree(err) {
		if failed, ok := wrapped.(*StepError); ok && failed != nil {
			paths = append(paths, failed.path)
		} else if items, ok := wrapped.(*mapError); ok {
			paths = append(paths, items.paths...)
		}
	}
	return paths
}

// errorTree returns err and all errors that it wraps, in the order in which errors.Is visits them.
func errorTree(err error) []error {
	switch wrapper := err.(type) {
	case nil:
		return nil
	case interface{ Unwrap() []error }:
		tree := []error{err}
		for _, wrapped := range wrapper.Unwrap() {
			tree = append(tree, errorTree(wrapped)...)
		}
		return tree
	}
	return append([]error{err}, errorTree(errors.Unwrap(err))...)
}

func firstError(errs []error) error {
	return slices.MinFunc(errs, func(a, b error) int { return cmp.Compare(errorRank(a), errorRank(b)) })
}

// errorRank orders the errors of items, so that a handler which handles a final one misses none that is retried.
func errorRank(err error) int {
	switch {
	case err == nil:
		return 3
	case len(stepErrorPaths(err)) > 0:
		return 2
	case errors.Is(err, errFinal):
		return 1
	}
	return 0
}

// mapError is the first error. It has the failed steps of all items, so that one continue runs them all again,
// and the mark which tells it that they are independent.
type mapError struct {
	error
	paths []journal.Path
}

func (e *mapError) Unwrap() error { return e.error }
