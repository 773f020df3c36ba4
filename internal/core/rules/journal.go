package rules

import "strings"

// The names under which package work keeps the journal of a job in its events. They are stored,
// and never change. Package journal has the rules for them.
const (
	EventStep     = "work.step"
	EventProgress = "work.progress"
	EventSignal   = "work.signal"

	// AwaitStep and the id of a child name the step that has the child's output.
	AwaitStep = "work.await "
	// QuestionStep and the name of a question name the step that has its number. AskedStep and the
	// number name the step that sent it, and has its deadline.
	QuestionStep = "work.question "
	AskedStep    = "work.asked "
	// AnswerKey and the number are the replay key of the signal that closes a question.
	AnswerKey = "work.answer:"
)

// AwaitedChild returns the child whose output the event with a replay key has first stored.
func AwaitedChild(replayKey string) (id string, ok bool) {
	return strings.CutPrefix(replayKey, EventStep+":1:"+AwaitStep)
}

// RetryMark stands between the id of a process that did not succeed and the number of the copy
// that `process retry` made of it. The console knows it too.
const RetryMark = "-retry-"
