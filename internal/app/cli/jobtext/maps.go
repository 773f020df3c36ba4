package jobtext

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The states of an item of a map.
const (
	itemDone = iota
	itemUnfinished
	itemInterrupted
	itemFailed
)

var itemStates = [...]string{"done", statusUnfinished, "interrupted", "failed"}

// cutOffCodes are the failures that end a job while its steps may be running.
var cutOffCodes = []string{
	registry.FailureTimeout, registry.FailureAttemptTimeout, rules.FailureWorkflowTimeout,
	registry.FailureLeaseExpired, registry.FailureHolderDied, registry.FailureOutcomeUnknown,
}

// itemLabels names the states in this job. A step in flight has no entry yet, so its item looks done.
func itemLabels(r *registry.ProcessRecord) [len(itemStates)]string {
	labels := itemStates
	switch state := r.Status.State; {
	case state == registry.StateCompleted:
		labels[itemFailed] = "handled"
	case !state.Terminal() && r.Runs.Parked == nil:
		labels[itemDone] = "done or in progress"
	case state.Terminal() && (state != registry.StateFailed || slices.Contains(cutOffCodes, rules.FailureCode(r))):
		labels[itemDone] = "done or cut off"
	}
	return labels
}

type mapSummary struct {
	name   string
	counts [len(itemStates)]int
}

// mapRows prints the counts of the outermost maps, starting with those that have the most failures.
func mapRows(t *ui.Table, r *registry.ProcessRecord, entries []*journal.Entry) {
	summaries := findMaps(entries, "", r.Status.State == registry.StateCompleted)
	slices.SortFunc(summaries, func(a, b mapSummary) int {
		return cmp.Or(cmp.Compare(b.counts[itemFailed], a.counts[itemFailed]), cmp.Compare(a.name, b.name))
	})
	for _, summary := range summaries[:min(len(summaries), ui.MaxListed)] {
		var parts []string
		for state, count := range summary.counts {
			if count > 0 {
				parts = append(parts, fmt.Sprint(count, " ", itemLabels(r)[state]))
			}
		}
		t.Row("map", ui.Shorten(summary.name, ui.MaxNameBytes)+": "+strings.Join(parts, ", "))
	}
	if more := len(summaries) - ui.MaxListed; more > 0 {
		t.Row("map", fmt.Sprintf("and %d more", more))
	}
}

// findMaps returns the outermost maps among the entries of a scope, whose paths start with prefix. A map
// has no entry of its own, so it is recognized as a scope that contains only numbered scopes.
func findMaps(entries []*journal.Entry, prefix string, jobCompleted bool) (found []mapSummary) {
	scopes := make(map[string][]*journal.Entry)
	isMap := prefix != ""
	for _, e := range entries {
		name, _, isScope := strings.Cut(string(e.Path[len(prefix):]), "/")
		isMap = isMap && isScope && strings.Trim(name, "0123456789") == ""
		if isScope {
			scopes[name] = append(scopes[name], e)
		}
	}
	if !isMap {
		for name, inner := range scopes {
			found = append(found, findMaps(inner, prefix+name+"/", jobCompleted)...)
		}
		return found
	}
	summary := mapSummary{name: journal.Path(strings.TrimSuffix(prefix, "/")).String()}
	for _, item := range scopes {
		summary.counts[itemState(item, jobCompleted)]++
	}
	return []mapSummary{summary}
}

// itemState does not count the timers, signal waits and interruptions that precede a success. The item has
// proceeded without them, as after a race or a handled timeout.
func itemState(entries []*journal.Entry, jobCompleted bool) int {
	state := itemDone
	open := make(map[journal.Path]bool)
	waits := make(map[journal.Path]bool)
	for _, e := range entries {
		delete(open, e.Path)
		switch e.Kind {
		case journal.KindFailure, journal.KindExpired:
			return itemFailed
		case journal.KindInterrupted:
			if !waits[e.Path] || state != itemDone { // the loser of a race is given up after the winner's outcome
				state = itemInterrupted
			}
		case journal.KindTimer, journal.KindListen:
			waits[e.Path] = true
			state = itemUnfinished
		case journal.KindRetry, journal.KindQuestion, journal.KindSpawn:
			if !e.Detached {
				open[e.Path] = true
			}
		default:
			state = itemDone
		}
		if e.Path.IsGroup() { // its members may have no outcomes of their own
			clear(open)
		}
	}
	switch {
	case jobCompleted:
		return itemDone
	case len(open) > 0:
		return max(state, itemUnfinished)
	}
	return state
}
