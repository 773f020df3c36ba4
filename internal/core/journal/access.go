package journal

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file says which events belong to a job's workers, and which jobs a journal may refer to. Spec A27.

// workerKeys are the prefixes of the replay keys that workers write. An event of any type that took
// such a key would keep the worker from recording its entry.
var workerKeys = []string{keyCounted, keyOutcome, keyStart, keyRetry, keyQuestion, keyNote, ProgressKey}

// WorkersOnly reports whether an event is more than a signal or an answer to the journal, so that a
// caller that may only signal must not append it.
func WorkersOnly(event *registry.ProcessEvent) bool {
	if event.EventType == rules.EventStep || event.EventType == rules.EventProgress {
		return true
	}
	if strings.HasPrefix(event.ReplayKey, rules.AnswerKey) {
		return !isAnswer(event)
	}
	return slices.ContainsFunc(workerKeys, func(prefix string) bool { return strings.HasPrefix(event.ReplayKey, prefix) })
}

// isAnswer is false for an expiry, and for another spelling of a question's number, which would
// replace the answer that the job has already read.
func isAnswer(event *registry.ProcessEvent) bool {
	e := Parse(event)
	return e != nil && e.Kind == KindClosing && e.Answer() != nil && event.ReplayKey == fmt.Sprint(rules.AnswerKey, e.Question)
}

// NamedJob returns the ID of the job that a worker or a continue would act on because of an event, or
// "". mustExist is set for a spawn, and for a failure that AwaitChild has read: either would apply to
// any job that takes the ID later.
func NamedJob(event *registry.ProcessEvent) (id string, mustExist bool) {
	if event.EventType != rules.EventStep {
		return "", false
	}
	e := Parse(event)
	if e == nil {
		return "", false
	}
	if e.Child != "" && (e.Kind == KindSpawn || e.place == keyStart) {
		return e.Child, true
	}
	if line := e.Describe(); line.Kind == kindChild {
		return line.Name, line.Error != nil
	}
	return e.Child, false
}

// CheckChild returns an error unless the job that a spawn entry names was spawned by parentID. An
// entry can be appended by hand, and must not make a worker reveal the result of another job.
func CheckChild(parentID string, child *registry.ProcessRecord) error {
	if cause := child.Provenance.CausedBy; child.Parent != nil && cause != nil && cause.ProcessID == parentID {
		return nil
	}
	return fmt.Errorf("the journal records `%s` as a child, but this job has not spawned it: restart the job to discard the entry", child.ID)
}
