package rules

import "strings"

// Event types and names with which package work records a job's journal. They are stored, so they
// never change. Package journal has the rules for them.
const (
	EventStep     = "work.step"
	EventProgress = "work.progress"
	EventSignal   = "work.signal"

	// AwaitStep plus a child's ID names the step that holds the child's output.
	AwaitStep = "work.await "
	// QuestionStep plus a question's name names the step that holds its number. AskedStep plus that
	// number names the step that sent the question and holds its deadline.
	QuestionStep = "work.question "
	AskedStep    = "work.asked "
	// CountedKey, OutcomeKey and QuestionKey begin the replay keys of entries. Spec 9.2.
	CountedKey  = EventStep + ":"
	OutcomeKey  = "work.outcome:"
	QuestionKey = "work.question:"
	// AnswerKey plus the number is the replay key of the signal that closes a question.
	AnswerKey = "work.answer:"
	// SubmittedKey plus the ID of a call is the replay key of a signal from SignalOrRegister.
	SubmittedKey = "work.submitted:"
	// NoteKey begins the replay key of an entry that records no call, such as a warning.
	NoteKey = "work.note:"
	// TurnsKey begins like the key of a note, because the end of a write belongs to no call.
	TurnsKey = NoteKey + "turns:"
)

// MarksJournal reports whether an event is an entry of a call, or ends a write. The state machine
// depends on it, so it changes only with a format.
func MarksJournal(eventType, replayKey string) bool {
	return eventType == EventStep && (!strings.HasPrefix(replayKey, NoteKey) || strings.HasPrefix(replayKey, TurnsKey))
}

// UnreadSignalsWarning begins the warning of a job that completes with unread signals. The state machine
// stores it, so it changes only with a format.
const UnreadSignalsWarning = "the job completed without reading all of its signals"

// FieldStopping is the field of the error Busy for a job that is to be canceled or abandoned.
const FieldStopping = "cancellation"

// AwaitedChild returns the child's ID if replayKey belongs to the first step that awaited a child.
func AwaitedChild(replayKey string) (id string, ok bool) {
	return strings.CutPrefix(replayKey, EventStep+":1:"+AwaitStep)
}

var (
	escaper   = strings.NewReplacer("%", "%25", "/", "%2F")
	unescaper = strings.NewReplacer("%25", "%", "%2F", "/")
)

// EscapeName returns the form that a name has in the path of a step.
func EscapeName(name string) string { return escaper.Replace(name) }

// UnescapePath returns the display form of a path.
func UnescapePath(path string) string {
	if !strings.Contains(path, "%") { // spares the leader an allocation for each step
		return path
	}
	return unescaper.Replace(path)
}

// ParentPath returns the path of the enclosing scope.
func ParentPath(path string) string { return path[:max(0, strings.LastIndexByte(path, '/'))] }

// RetryMark separates the ID of an unsuccessful process from the number of the copy that `job
// retry` made of it. The console depends on it too.
const RetryMark = "-retry-"

// IsNumberedCopy reports whether id is that of a copy which `job retry` makes without `--again`: the
// original's ID, [RetryMark], a number, and optionally a dash and any text.
func IsNumberedCopy(id, originalID string) bool {
	suffix, ok := strings.CutPrefix(id, originalID+RetryMark)
	number, _, _ := strings.Cut(suffix, "-")
	return ok && originalID != "" && number != "" && len(number) != RandomSuffixLength && strings.Trim(number, "0123456789") == ""
}

// RandomSuffixLength is the length of the random suffix that `--again` chose up to 0.3.0. Since that may
// consist of digits, the number of a copy never has this length.
const RandomSuffixLength = 6
