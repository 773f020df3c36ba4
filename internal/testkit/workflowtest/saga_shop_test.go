package workflowtest

import (
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	shipsRefundedOrder = "a refunded order was shipped"
	repeatsUnderNewKey = "a finished step ran again under a new key without being named"
	repeatsUnnamedStep = "a finished step ran again without being named"
)

// shop has the services that a saga calls, and is its oracle. Like a payment provider, it ignores a request
// whose idempotency key it knows. It sees only the functions of steps and what the jobs' own code sees.
type shop struct {
	seed uint64

	// mu guards the rest while the worker is running.
	mu sync.Mutex
	// round counts the accepted repairs. An outage lasts for a round, and a deploy comes between two.
	round       int
	failureRate float64
	isDeployed  bool
	knownKeys   set[string]
	// payments has the latest effect of each step that pays, and refunds what has reversed that effect.
	payments, refunds map[*block]effect
	// finished has the key of each step whose result a job has received, unless a repair has named the step since.
	finished map[*block]string
	// namedKeys has the keys of the steps that a repair has named, until they are used again.
	namedKeys set[string]
	// began and ended have the latest run of each step's function.
	began, ended map[*block]time.Time
	// born has the first attempt of each job, by its ID.
	born map[string]time.Time
	// replays has the latest attempt of each job, by its ID.
	replays map[string]*replayLog
	// hasReacted means that code has proceeded after an error since the last restart.
	hasReacted bool
	// hasLeftChild means that a parent may have stopped waiting for a child in this round.
	hasLeftChild bool
	story        []string
	problem      string
}

type effect struct {
	job   string
	round int
	at    time.Time
}

// replayLog is what the code of a job has seen in one attempt.
type replayLog struct {
	id   string
	job  *block
	ends []callEnd
	// runs counts the runs of the job's function. All but the first are rehearsals.
	runs int
}

// callEnd is the end of a step or a child.
type callEnd struct {
	*block
	path, key string
	err       error
	inCleanup bool
}

func (e callEnd) hasFailed() bool {
	_, failed := failureOf(e.err)
	return failed
}

func (e callEnd) wasGivenUp() bool { return e.err != nil && !e.hasFailed() }

func newShop(seed uint64) *shop {
	return &shop{
		seed: seed, knownKeys: set[string]{}, namedKeys: set[string]{}, payments: make(map[*block]effect), refunds: make(map[*block]effect),
		born: make(map[string]time.Time), finished: make(map[*block]string),
		began: make(map[*block]time.Time), ended: make(map[*block]time.Time), replays: make(map[string]*replayLog),
	}
}

func (s *shop) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *shop) tell(format string, args ...any) {
	if s.problem == "" {
		s.story = append(s.story, fmt.Sprintf(format, args...))
	}
}

func (s *shop) expect(holds bool, problem string, details ...any) {
	if !holds && s.problem == "" {
		s.problem = fmt.Sprint(problem, ": ", details)
	}
}

func (s *shop) bug() (err error) {
	s.locked(func() {
		if !s.isDeployed {
			err = work.Fail("bug", nil)
		}
	})
	return err
}

// serve is the function of every step, and returns the step's key. A request that fails or is
// given up may have had its effect.
func (s *shop) serve(ctx context.Context, job string, step *block) (string, error) {
	key := work.IdempotencyKey(ctx)
	var random *rand.Rand
	var fails bool
	s.locked(func() {
		random = rand.New(rand.NewPCG(s.seed, uint64(crc32.ChecksumIEEE(fmt.Append(nil, step.number, s.round)))))
		fails = random.Float64() < s.failureRate*sagaRisks[step.kind]
		s.began[step] = time.Now()
		delete(s.namedKeys, key)
		earlier, isFinished := s.finished[step]
		isFinished = isFinished && !s.isOutdated(job, step)
		s.expect(!isFinished || earlier == key, repeatsUnderNewKey, step.name())
		s.expect(!isFinished, repeatsUnnamedStep, step.name())
	})
	latency := choose[time.Duration](random, 3, 10, 10, 40, 150)*time.Millisecond + time.Duration(step.number)*time.Microsecond
	if !retry.Sleep(ctx, latency) {
		return "", ctx.Err()
	}
	if !fails || random.Float64() < 0.25 {
		s.locked(func() { s.takeEffect(job, step, key) })
	}
	if !retry.Sleep(ctx, latency) {
		return "", ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended[step] = time.Now()
	if !fails {
		return key, nil
	}
	s.tell("  %s fails", step.name())
	if step.variant == declined {
		return declined + key, nil
	}
	return "", choose(random, errDown, work.Fail("down", errDown))
}

var sagaRisks = map[string]float64{"pay": 0.15, "ship": 1, "refund": 0.7, "notify": 0.4}

// isOutdated reports whether a job undoes an order that was paid again since, by its parent or by its
// replacement. That undo concerns the earlier payment.
func (s *shop) isOutdated(job string, step *block) bool {
	if step.kind != "refund" && step.kind != "notify" {
		return false
	}
	payment := s.payments[step.payments[0]]
	return payment.job != job && payment.at.After(s.born[job])
}

func (s *shop) takeEffect(job string, step *block, key string) {
	if s.isOutdated(job, step) {
		s.tell("  %s concerns an earlier payment", step.name())
		return
	}
	if s.knownKeys[key] {
		s.tell("  %s is a duplicate", step.name())
		return
	}
	s.knownKeys[key] = true
	s.tell("  %s takes effect with key %.4s", step.name(), key)
	switch step.kind {
	case "pay":
		s.payments[step] = effect{job, s.round, time.Now()}
		delete(s.refunds, step)
	case "refund":
		s.refunds[step.payments[0]] = effect{job, s.round, time.Now()}
	case "ship":
		for _, payment := range step.payments {
			latest, isRefunded := s.refunds[payment]
			// A child keeps running if its parent stops waiting. That race is the program's own.
			isRace := s.hasLeftChild && latest.round == s.round && latest.job != job
			s.expect(!isRefunded || isRace, shipsRefundedOrder, step.name(), payment.name())
		}
	}
}

// beginRun returns the log for a run of a job's function.
func (s *shop) beginRun(id string, job *block, attempt *replayLog) *replayLog {
	s.mu.Lock()
	defer s.mu.Unlock()
	attempt.runs++
	if attempt.runs > 1 {
		return &replayLog{}
	}
	attempt.id, attempt.job = id, job
	if s.replays[id] == nil {
		s.born[id] = time.Now()
	}
	s.replays[id] = attempt
	return attempt
}

func (s *shop) noteEnd(log *replayLog, end callEnd) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if log.job == nil {
		return
	}
	log.ends = append(log.ends, end)
	key := strings.TrimPrefix(end.key, declined)
	if end.kind == "job" {
		s.hasLeftChild = s.hasLeftChild || end.wasGivenUp()
	} else if end.err == nil && !s.namedKeys[key] && !s.isOutdated(log.id, end.block) {
		s.finished[end.block] = key
	}
}

func (s *shop) noteReaction(log *replayLog) {
	s.locked(func() { s.hasReacted = s.hasReacted || log.job != nil })
}

// allowRepeats lets the finished steps run again that the operator has named.
func (s *shop) allowRepeats(isNamed func(step *block) bool) {
	for step, key := range s.finished {
		if isNamed(step) {
			s.namedKeys[key] = true
			delete(s.finished, step)
		}
	}
}

// precedes reports whether a step has finished before a call, both in the job's eyes and on the clock.
// The two differ after a rerun.
func (s *shop) precedes(log *replayLog, step *block, path string) bool {
	call := slices.IndexFunc(log.ends, func(end callEnd) bool { return end.path == path })
	if call < 0 || !slices.ContainsFunc(log.ends[:call], func(end callEnd) bool { return end.contains(step) }) {
		return false
	}
	for other, began := range s.began {
		if log.ends[call].contains(other) && began.Before(s.ended[step]) {
			return false
		}
	}
	return true
}
