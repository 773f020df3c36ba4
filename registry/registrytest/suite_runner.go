package registrytest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Harness is a registry under test, with optional hooks to control it. Only Registry and Tier are
// required.
type Harness struct {
	registry.Registry
	// Tier is the durability tier that the registry must report.
	Tier registry.DurabilityTier
	// Others are additional handles to the same state, such as clients of other nodes. Writes
	// through Registry must be visible through them.
	Others []registry.Registry
	// Advance, if set, advances the registry's otherwise frozen clock by ms milliseconds. Checks
	// then cannot share the registry, so the function passed to [Run] must return a new one every
	// time.
	Advance func(ms uint64)
	// Costly omits the checks that need ten thousand writes or more to reach a limit.
	Costly bool
	// Reopen, if set, restarts the registry from its stored data and returns it. Only checks that
	// run alone call it.
	Reopen func(t TB) registry.Registry
	// Trees means that the registry supports process trees (spec A34), which no interface shows.
	Trees bool
	// Keys means the same for unique, debounce and serial keys (spec A35).
	Keys bool
	// Replay means the same for the calls that support the replay of jobs (spec 9.13 to 9.15).
	Replay bool
}

// TB is the subset of [testing.TB] that a check uses.
type TB interface {
	Helper()
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	// Fatalf terminates the check's goroutine.
	Fatalf(format string, args ...any)
	Context() context.Context
}

// Check is one requirement of the spec and the code that verifies it.
type Check struct {
	// Topic groups related checks.
	Topic string
	// Name states the requirement as a sentence.
	Name string
	// Why cites the section of docs/spec/core.md, and gives the rationale if it is not
	// obvious.
	Why string
	// Alone is true if the check interferes with others and must not run in parallel.
	Alone bool
	// Needs is the capability that the harness must have for the check to run.
	Needs Need
	check func(*scene)
}

// Need is an optional capability of a backend.
type Need string

// Values of [Need].
const (
	// NeedsReopen requires [Harness.Reopen], to restart the registry.
	NeedsReopen Need = "reopen"
	// NeedsClock requires [Harness.Advance], to let minutes pass.
	NeedsClock Need = "clock"
	// NeedsCheapWrites requires that [Harness.Costly] is not set.
	NeedsCheapWrites Need = "cheap writes"
	// NeedsSessions, NeedsFences, NeedsQueue, NeedsBatches, NeedsPruning and NeedsSchedules each
	// require the interface of that name in package registry.
	NeedsSessions  Need = "sessions"
	NeedsFences    Need = "fences"
	NeedsQueue     Need = "queue"
	NeedsBatches   Need = "batches"
	NeedsPruning   Need = "pruning"
	NeedsSchedules Need = "schedules"
	// NeedsLimits requires [registry.Limits] and [registry.Queue].
	NeedsLimits Need = "limits"
	// NeedsLives requires [registry.Lives] and [registry.Queue]. NeedsBulks also requires
	// [registry.Bulks].
	NeedsLives Need = "lives"
	NeedsBulks Need = "bulks"
	// NeedsFinisher requires [registry.Finisher], and a [registry.Queue] that supports
	// ClaimNextRequest.Start.
	NeedsFinisher Need = "finisher"
	// NeedsSearch requires [registry.Search] and [registry.Queue].
	NeedsSearch Need = "search"
	// NeedsActivities requires [registry.Activities].
	NeedsActivities Need = "activities"
	// NeedsTrees requires [Harness.Trees], [registry.Lives], [registry.Queue] and [registry.Pruning].
	NeedsTrees Need = "trees"
	// NeedsKeys requires [Harness.Keys], [registry.Bulks], [registry.Batches] and what [NeedsTrees] does.
	NeedsKeys Need = "keys"
	// NeedsAppender requires [Harness.Keys], [registry.Appender], [registry.Limits], and a [registry.Queue]
	// that supports ClaimNextRequest.Prefetch.
	NeedsAppender Need = "appender"
	// NeedsReplay requires [Harness.Replay] and what [NeedsTrees] does.
	NeedsReplay Need = "replay"
	// NeedsPermits requires [registry.Permits], [registry.Limits] and what [NeedsReplay] does.
	NeedsPermits Need = "permits"
	// NeedsConversations requires [registry.Conversations] and what [NeedsReplay] does.
	NeedsConversations Need = "conversations"
	// NeedsQuestions requires [registry.Questions] and what [NeedsReplay] does.
	NeedsQuestions Need = "questions"
	// NeedsFailureHandlers requires [registry.FailureHandlers] and what [NeedsReplay] does.
	NeedsFailureHandlers Need = "failure handlers"
	// NeedsLocks requires [registry.Locks].
	NeedsLocks Need = "locks"
)

// offers reports whether the harness has the capability.
func (h Harness) offers(need Need) bool {
	r := h.Registry
	has := map[Need]bool{
		NeedsReopen:      h.Reopen != nil,
		NeedsClock:       h.Advance != nil,
		NeedsCheapWrites: !h.Costly,
		NeedsSessions:    implements[registry.Sessions](r),
		NeedsFences:      implements[registry.Fences](r),
		NeedsQueue:       implements[registry.Queue](r),
		NeedsBatches:     implements[registry.Batches](r),
		NeedsPruning:     implements[registry.Pruning](r),
		NeedsActivities:  implements[registry.Activities](r),
		NeedsSchedules:   implements[registry.Schedules](r),
		NeedsLocks:       implements[registry.Locks](r),
	}
	has[NeedsLimits] = implements[registry.Limits](r) && has[NeedsQueue]
	has[NeedsLives] = implements[registry.Lives](r) && has[NeedsQueue]
	has[NeedsFinisher] = implements[registry.Finisher](r) && has[NeedsQueue]
	has[NeedsSearch] = implements[registry.Search](r) && has[NeedsQueue]
	has[NeedsBulks] = implements[registry.Bulks](r) && has[NeedsLives]
	has[NeedsAppender] = implements[registry.Appender](r) && h.Keys && has[NeedsLimits]
	has[NeedsTrees] = h.Trees && has[NeedsLives] && has[NeedsPruning]
	has[NeedsReplay] = h.Replay && has[NeedsTrees]
	has[NeedsPermits] = implements[registry.Permits](r) && has[NeedsLimits] && has[NeedsReplay]
	has[NeedsConversations] = implements[registry.Conversations](r) && has[NeedsReplay]
	has[NeedsQuestions] = implements[registry.Questions](r) && has[NeedsReplay]
	has[NeedsFailureHandlers] = implements[registry.FailureHandlers](r) && has[NeedsReplay]
	has[NeedsKeys] = h.Keys && has[NeedsTrees] && has[NeedsBulks] && has[NeedsBatches]
	offered, known := has[need]
	return offered || !known
}

func implements[T any](r registry.Registry) bool {
	_, ok := r.(T)
	return ok
}

// ifImplemented is for a check that uses an optional interface besides its [Need]. It passes without it.
func ifImplemented[T any](check func(*scene, T)) func(*scene) {
	return func(s *scene) {
		if optional, ok := s.Registry.(T); ok {
			check(s, optional)
		}
	}
}

// topic is a group of related checks, in reading order.
type topic struct {
	name   string
	checks []Check
}

// Checks returns all checks, grouped by topic.
func Checks() []Check {
	var all []Check
	for _, topic := range topics {
		for _, check := range topic.checks {
			check.Topic = topic.name
			all = append(all, check)
		}
	}
	return all
}

// Run runs all checks as subtests named Topic/Name. It calls open once up front and once per check.
// Whatever open starts must be cleaned up with the t that it receives.
func Run(t *testing.T, open func(t *testing.T) Harness) {
	t.Helper()
	first := open(t)
	codes := new(codeLog)
	ran := 0
	for _, topic := range topics {
		t.Run(topic.name, func(t *testing.T) {
			for _, check := range topic.checks {
				if !first.offers(check.Needs) {
					ran++
					continue
				}
				t.Run(check.Name, func(t *testing.T) {
					ran++
					if !check.Alone {
						t.Parallel()
					}
					check.judge(t, open(t), codes)
				})
			}
		})
	}
	// A subset selected with -run would not produce every error code.
	if ran == len(Checks()) {
		t.Run("Errors", func(t *testing.T) {
			t.Run("every code comes from a call or has a reason not to", func(t *testing.T) { codes.judge(t, first) })
		})
	}
}

// Judge runs a single check against h and reports to t. It either returns when the check is done or
// terminates the goroutine through t.Fatalf. The check fails if h lacks a capability that it needs.
func (c Check) Judge(t TB, h Harness) {
	t.Helper()
	if !h.offers(c.Needs) {
		t.Fatalf("the check needs %s, which the harness does not offer", c.Needs)
	}
	c.judge(t, h, new(codeLog))
}

// checkTimeout makes a check fail instead of hanging if the registry does not respond.
const checkTimeout = 2 * time.Minute

func (c Check) judge(t TB, h Harness, codes *codeLog) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), checkTimeout)
	defer cancel()
	s := &scene{TB: noted{TB: t, why: c.Why}, Harness: h, ctx: ctx, prefix: newPrefix(), codes: codes}
	defer func() {
		// A response that lacks a required field must not abort the remaining checks.
		if cause := recover(); cause != nil {
			s.Errorf("the check panicked, most likely since an answer lacks something: %v\n%s", cause, debug.Stack())
		}
	}()
	c.check(s)
}

// noted appends the spec reference to every failure.
type noted struct {
	TB
	why string
}

func (n noted) Errorf(format string, args ...any) {
	n.TB.Helper()
	n.TB.Errorf("%s\n(%s)", fmt.Sprintf(format, args...), n.why)
}

func (n noted) Fatalf(format string, args ...any) {
	n.TB.Helper()
	n.TB.Fatalf("%s\n(%s)", fmt.Sprintf(format, args...), n.why)
}

var prefixes atomic.Uint64

// run distinguishes this run's IDs from those that earlier runs left in the same registry.
var run = rand.Uint64()

// newPrefix returns a unique prefix for the IDs of one check.
func newPrefix() string {
	return fmt.Sprintf("c%x.%d.", run, prefixes.Add(1))
}
