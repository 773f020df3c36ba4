package cluster

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// replayMetrics counts the replays that did not follow their job's trace. The leader counts when it
// responds. Counting in apply would raise the alerts again whenever a node replays its log.
type replayMetrics struct {
	timeouts, divergences *prometheus.CounterVec

	mu    sync.Mutex
	kinds map[string]bool
}

func newReplayMetrics() *replayMetrics {
	return &replayMetrics{
		timeouts:    counterBy("kind", "replay_timeouts_total", "Times that a lenient replay stopped waiting for a recorded call, by kind."),
		divergences: counterBy("kind", "replay_divergences_total", "Attempts of strict jobs that failed with replay_diverged or not_deterministic and are retried, by kind."),
		kinds:       make(map[string]bool),
	}
}

// countersOf returns the counters to increment if a command succeeds, which for most is none.
func (m *replayMetrics) countersOf(machine *fsm.Machine, c *fsm.Command) (counters []prometheus.Counter) {
	switch body := c.Body.(type) {
	case *fsm.ReleaseForRetry:
		if body.Failure != nil && (body.Failure.Code == rules.FailureReplayDiverged || body.Failure.Code == rules.FailureNotDeterministic) {
			return m.counterFor(m.divergences, machine.Process(body.ProcessID))
		}
	case *fsm.AppendEvent:
		if isReplayTimeout(body) {
			return m.counterFor(m.timeouts, machine.Process(body.ProcessID))
		}
	case *fsm.Batch:
		for i := range body.Commands() {
			counters = append(counters, m.countersOf(machine, &body.Commands()[i])...)
		}
	}
	return counters
}

func isReplayTimeout(event *fsm.AppendEvent) bool {
	if event.Effect == nil || event.Effect.Warning == "" {
		return false
	}
	entry := journal.Parse(&registry.ProcessEvent{EventType: event.EventType, ReplayKey: event.Replay.Key, Payload: event.Payload})
	return entry.ReplayTimeout()
}

// counterFor returns nothing for an unknown job. Kinds beyond the limit share the empty label, so that
// they still raise the alert.
func (m *replayMetrics) counterFor(counters *prometheus.CounterVec, job *registry.ProcessRecord) []prometheus.Counter {
	if job == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	kind := job.Identity.Kind
	if !m.kinds[kind] && len(m.kinds) >= maxKindsMeasured {
		kind = ""
	}
	m.kinds[kind] = true
	return []prometheus.Counter{counters.WithLabelValues(kind)}
}

// countReplayProblems increments the counters of a proposal whose command has taken effect.
func (p *proposal) countReplayProblems(result *fsm.Result) {
	if result.Refusal != nil || result.LifeMismatch || result.Again {
		return
	}
	for _, counter := range p.replayCounters {
		counter.Inc()
	}
}
