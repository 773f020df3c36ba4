package workflowtest

import (
	"context"
	"errors"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// The first step fails in the first generation. A rerun that names it has the whole program after its cut.
const (
	firstKind, firstPath = "first", "first 0"
	// firstEvents counts its call and its outcome.
	firstEvents = 2
)

// runAfterFirstStep hides all failures from the verdict while that of the first step stands.
func (r *trial) runAfterFirstStep(ctx context.Context, run *work.Run, world World) ([]int64, error) {
	err := interpreter{statement{delay: time.Second}, &variables{run: run, world: world}}.step(ctx, firstKind)
	_, failed := failureOf(err)
	if err != nil && !failed {
		return nil, err
	}
	results, err := r.program.Run(ctx, run, world)
	if failed && !errors.Is(err, errOwnIO) {
		return nil, work.Fail("partial", nil)
	}
	return results, err
}

var reopenedCall = regexp.MustCompile(`(?:would (?:also )?reopen|overdue timers:) "([^"]+)"`)

// rerun follows the advice of each rejection, and reports whether the registry has accepted a rerun.
func (r *trial) rerun(ctx context.Context) bool {
	how := registry.Continuation{Rerun: &registry.Rerun{Names: r.namesToRerun()}}
	for slices.ContainsFunc(how.Rerun.Names, r.isOutsideCleanup) { // otherwise the job would stop after its cleanup
		_, err := r.registry.ContinueProcess(ctx, jobID, how)
		if err == nil {
			r.jobReruns(how)
			return true
		}
		switch reopened := reopenedCall.FindStringSubmatch(err.Error()); {
		case reopened != nil && !slices.Contains(how.Rerun.Names, reopened[1]):
			how.Rerun.Names = append(how.Rerun.Names, reopened[1])
		case strings.Contains(err.Error(), "--include-once") && !how.IncludeOnce:
			how.IncludeOnce = true
		case needsForce(err) && !how.Force:
			how.Force = true
		default:
			if !NeedsConsent(err) || strings.Contains(err.Error(), "has already acted") { // all names follow the cut
				r.check(err)
			}
			r.counts["rerun rejected"]++
			return false
		}
	}
	return false
}

func (o *oracle) isOutsideCleanup(path string) bool {
	return !slices.ContainsFunc(o.parsed.Entries(), func(e *journal.Entry) bool { return e.Path.String() == path && e.Cleanup })
}

func needsForce(err error) bool {
	rejection, ok := errors.AsType[*registry.Error](err)
	return ok && rejection.Fields.Field == "force"
}

// namesToRerun chooses some failures, and some of the steps that have finished after those.
func (r *trial) namesToRerun() (names []string) {
	for _, event := range r.lastEvents() {
		outcome := r.parsed.Outcome(journal.Path(event.Path))
		var probability float64
		switch {
		case outcome == nil || slices.Contains(names, event.Path):
		case event.Type == Failed && len(names) == 0:
			probability = 0.8
		case event.Type == Failed:
			probability = 0.3
		case event.Type == Received && outcome.Kind == journal.KindResult && len(names) > 0:
			probability = 0.1
		}
		if r.chance("rerun", probability) {
			names = append(names, event.Path)
		}
	}
	return names
}

// jobReruns lets a finished step run again only if it is named. It does not ask what the registry has kept.
func (o *oracle) jobReruns(how registry.Continuation) {
	names := how.Rerun.Names
	for _, entry := range o.parsed.Entries() {
		path := entry.Path.String()
		named := slices.Contains(names, path)
		if named {
			o.counts["rerun "+string(entry.Kind)]++
		}
		if entry.Kind == journal.KindResult {
			o.finished[path] = !named || o.isCommit(entry)
		}
	}
	kept := o.keptEvents(names)
	o.jobContinues(how)
	o.kept = kept
}

// keptEvents returns what the program has seen before the first input that a rerun of the first step withdraws
// from it: a named outcome, a timeout or a cancellation. Naming the loser of a race changes nothing.
func (o *oracle) keptEvents(names []string) []Event {
	if !slices.Contains(names, firstPath) || o.lastEvents()[0].AtMs == 0 { // a plain job has no times
		return nil
	}
	untilMs := o.overtakingCommitMs()
	for _, entry := range o.parsed.Entries() {
		isInput := entry == o.parsed.Outcome(entry.Path) && entry.Kind != journal.KindInterrupted
		named := entry.Path != firstPath && slices.Contains(names, entry.Path.String())
		if isInput && named || entry.Kind == journal.KindCanceled || entry.Path.Parent() == journal.ScopeTimeout {
			untilMs = min(untilMs, int64(entry.AtMs))
		}
	}
	events := slices.Clone(o.lastEvents()[firstEvents:])
	return slices.DeleteFunc(events, func(event Event) bool { return event.AtMs >= untilMs })
}

// overtakingCommitMs returns the time of the first result of a SQL step that was delivered before an older,
// pending outcome. A rerun swaps the two. Spec 17.8.
func (o *oracle) overtakingCommitMs() int64 {
	pending := slices.Concat(o.entries[journal.KindResult], o.entries[journal.KindFailure])
	for _, write := range o.parsed.Writes() {
		for _, path := range write.Inputs {
			input := o.parsed.Outcome(path)
			pending = slices.DeleteFunc(pending, func(e *journal.Entry) bool { return e == input })
			isOlder := func(e *journal.Entry) bool { return e.Sequence < input.Sequence }
			if input != nil && o.isCommit(input) && slices.ContainsFunc(pending, isOlder) {
				return int64(input.AtMs)
			}
		}
	}
	return math.MaxInt64
}

func (o *oracle) isCommit(e *journal.Entry) bool {
	return o.deliveredRows[result{e.Path.String(), string(e.Value)}]
}

// checkKept compares all events, since their order decides every race. It also finds a failure that has not stayed.
func (o *oracle) checkKept(events []Event) {
	if len(events) < firstEvents || len(o.entries[journal.KindCanceled]) > 0 {
		return
	}
	events = events[firstEvents:]
	for i, event := range o.kept {
		if i == len(events) || events[i] != (Event{event.Type, event.Call, event.Value, events[i].AtMs}) {
			o.expect(false, "a rerun has changed a race or an outcome", event, events[i:])
			return
		}
		o.counts["kept "+string(event.Type)]++
	}
}
