package work

import (
	"context"
	"errors"
	"slices"
)

// logIgnored logs the errors that err joins with a suspension or a snooze. They fail nothing, because the
// function runs again, and so nothing else shows them.
func (a *attempt) logIgnored(err error) {
	if !slices.ContainsFunc(errorTree(err), postpones) {
		return
	}
	others := joinedWith(err, func(link error) bool {
		// A suspension cancels the context, and the journal has the failures of steps.
		_, recorded := link.(*StepError)
		return postpones(link) || link == context.Canceled || recorded
	})
	if others != nil {
		a.worker.logger.Warn("ignoring an error that was joined with a suspension or a snooze", "job", a.ID(), "error", others)
	}
}

// postpones reports whether an error itself, not one that it wraps, is a suspension or a snooze.
func postpones(link error) bool {
	retry, ok := link.(*retryError)
	return link == ErrWaiting || ok && retry.snoozed
}

// joinedWith returns the branches of err's tree that lead to no error for which matches is true, or nil.
func joinedWith(err error, matches func(error) bool) error {
	if !slices.ContainsFunc(errorTree(err), matches) {
		return err
	}
	if matches(err) {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return joinedWith(errors.Unwrap(err), matches)
	}
	var others []error
	for _, branch := range joined.Unwrap() {
		others = append(others, joinedWith(branch, matches))
	}
	return errors.Join(others...)
}
