//go:build slow

package architecture

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"
)

// reached is what package fsm reaches outside of itself, by why it cannot change
// while a format stays: replicas of two versions apply the same entries side by
// side. A whole package is named where the reason holds for all of it; of package
// registry and its rules every function and constant is named, with its value.
var reached = map[string]string{
	"Go's library: what these return follows from their arguments, in every version": `
		bufio bytes cmp crypto/sha256 encoding/base64 encoding/binary encoding/hex errors hash hash/crc32 io iter reflect slices sort strconv strings unicode/utf8`,
	"texts of errors are no part of the state":                   `fmt`,
	"locks, pools and progress: no result depends on them":       `sync sync/atomic`,
	"an ordered map: what it returns follows from what is in it": `github.com/tidwall/btree`,
	"snapshots are hashed and checked without their compression": `github.com/klauspost/compress/zstd`,
	"secrets are compared in constant time by reads alone":       `crypto/subtle`,

	"numbers of words and codes are never changed: registry.TestWordsKeepTheirNumbers, and the catalogue": `
		Rerunnable=1 OwnerBound=2 ExternallyOwned=3 FencingRequired=2 StateRunning=1 StateCompleted=2 StateFailed=3 StateCancelled=4 StateAbandoned=5 StatusRunning=1 VerdictDead=2 CausalProcess=4 LivenessLocalProcess=2
		ChangeRegistered=1 ChangeAppended=2 ChangeEnded=3 ChangeStarted=4 ChangeExternalRef=5 ChangeAbandonRequested=6 ChangeWait=7
		ChangeLease=8 ChangeLeaseExtended=9 ChangeGrant=10 ChangeAck=11 ChangeWakeTarget=12 ChangePruned=13 ChangeUpdated=14
		CodeInvalidArgument=1 CodeNotFound=2 CodeAlreadyExists=3 CodeTerminal=4 CodeUndeclaredEvent=5 CodeMissingReplayKey=6
		CodeReplayConflict=7 CodePayloadRejected=8 CodeNotGranted=9 CodeLeaseExpired=10 CodeFenced=11 CodeTooLarge=12 CodeOverloaded=13
		CodeSessionExpired=14 CodeLifeEnded=15 CodeBatchRefused=17 CodeUnauthenticated=21 CodePermissionDenied=22 CodeUnsupported=23 CodeInternal=25
		RoleOperator=1 RoleApp=3 RoleSession=4 RoleSubmitter=5 RoleMonitor=6 RoleArchiver=7 RoleBackup=8 RoleApprover=9 CodeQuotaExceeded=27 CodeBusy=29 BulkRunning=1 BulkDone=4 BulkState.Ended`,
	"names of words and codes stand in refusals that are kept: the same tests": `
		BulkState.String ProcessState.String Code.String CodeByName Word.Known`,
	"limits that apply refuses by: another one is a rule of a new format": `
		MaxAnswerBytes=268435456 MaxBatchOperations=100 MaxParkedOnProcess=10000 MaxLimits=10000 MaxBulks=1000 MaxRetentionRules=100 MaxSchedules=10000 MaxEventSequence=100004 MaxEventsPerProcess=100000 MaxGrantsPerSession=10000
		MaxSelectorDepth=16 MaxTreeDepth=32 MaxSessionAnswerBytes=1048576 MaxSessionAnswers=256 MaxSessions=100000 MaxStringBytes=4096
		MaxTokens=10000 MaxWakeTargetsPerSession=10000 SessionKeptMs=60000 SessionTTLMs=900000
		MaxSessionsOfCaller=10000 MaxAnswerBytesOfCaller=33554432 MaxArchiveAdvance=10000`,
	"the core event types are fixed by spec 4.1": `
		EventCancelRequested="process.cancel_requested" EventCompleted="process.completed" EventFailed="process.failed" EventCancelled="process.cancelled" EventAbandoned="process.abandoned" EventResumed="process.resumed"
		CompleteEventTypes DeclaredEventTypes`,
	"spec A28 fixes the backoff and the codes of failures": `
		BackoffMs FailuresInARow FailureLeaseExpired="lease_expired" FailureHolderDied="holder_died" FailureAttemptTimeout="attempt_timeout"`,
	"spec 3.15, A5 and A27 fix what these compare and write": `
		Caller.MayUse Caller.Restricted CallerWith LeaseOwnerIdentity.SameIncarnation LeaseOwnerLiveness.SameHost MaterialisedWake.Wake ProcessExternalRef.MarshalJSON`,
	"spec 3.21 fixes how much is kept of past leases and lives": `
		MaxPastLives=8 MaxPastLeases=8 MaxPastLeaseMessageBytes=256 CutText`,
	"spec 3.21 fixes how many failing steps and warnings are kept, and A32 the epoch": `
		MaxFailingSteps=8 MaxWarnings=4 Epoch`,
	"spec 5.36 fixes the condition of an update":  `SamePolicy`,
	"spec 3.20 fixes which keys a filter matches": `Keys`,
	"spec A32 fixes the IDs of the copies that a retry makes": `
		RetryMark="-retry-" IsNumberedCopy`,
	"spec 9.6 fixes whose children can be replaced": `EventProgress="work.progress"`,
	"spec A25 fixes the handler version of a job, and 9.3 its idempotency keys": `
		VersionFormat=4 EventStep="work.step" KeyScope IdempotencyKey`,
	"spec A25 fixes what marks the journal of a plain job": `
		MarksJournal JournalTurns="turns" JournalTrace="trace" FailureJournalOutdated="journal_outdated"`,
	"spec 17.1 fixes which handler gets a job, and the cleanup timeout of a workflow": `
		WorkflowFormat=5 HandlersFor Handlers.Replays CleanupMs`,
	"spec 9 fixes the event type of a signal and the replay key of a note": `
		EventSignal="work.signal" NoteKey="work.note:"`,
	"spec A35 fixes the rules of keys, and how many merged IDs are retained": `
		Merges KeepsKey KeysSize MaxDebounceMs MaxMergedIDs=100000 ScheduleKeyPrefix="schedule/"`,
	"spec A26 fixes what a registration takes from its template": `Variation.Apply Variation.Fits`,
	"these choose between encodings with the same effect":        `Similar VariationOf Variation.Bytes`,
	"spec 10 fixes the limits of streams, and spec 11 the names of entries and of the receipt": `
		MaxStreamBytes=1048576 MaxStreamsPerProcess=16 EntryInput="input" EntryResult="result" FieldReceipt="receipt" LargeValueUnsupported`,
	"spec 13 fixes the arithmetic of amounts, and the bounds of permits and pauses": `
		AddAmounts AmountOf Charge HasUnit MergeAmounts MaxAmount=9007199254740991 MaxPermits=10000 MaxStepPauseMs=3600000 MaxUnits=8 MaxWarningBytes=512`,
	"spec 13.3 fixes the warnings and events of an overdraft: fsm.TestOverdraft_StoredBytes": `
		CancelRequest CompletionRequest CheckPayload Payload.Hash ProcessAwaitOutput.Hash OutputCancelled=3 DescribeAmounts`,
	"spec 14.2 fixes the number of outboxes, what a repeat is, and which rows are delayed": `
		MaxOutboxes=100 InputExternal=4 EqualJSON UploadExpired`,
	"spec 15 fixes the keys of signals, how many are retained, the warning and the ID of a successor": `
		AnswerKey="work.answer:" SubmittedKey="work.submitted:" MaxSignalIDs=10000 FieldStopping="cancellation" MaxIDBytes=512
		UnreadSignalsWarning="the_job_completed_without_reading_all_of_its_signals"`,
	"spec 19.2 fixes the codes and fields of these rejections, whose texts are not stored": `
		FieldFailureHandler="failure_handler" FieldFailureOf="failure_of" FailureJobCopied OpenHandlerText`,
	"only responses and wake-ups that are not stored go by these": `
		FailureBudgetExhausted="budget_exhausted" FailureEstimateTooLarge="estimate_too_large" FailureInvalidStep="invalid_step"
		FailureOutcomeUnknown="outcome_unknown" AwaitsBudget="budget" AwaitsLimit="limit" PermitTopic`,
	"only reads and texts go by these": `
		CurrentFailure StuckAfterMs=3600000 StatusFailed=3 AwaitedChild BulkRelease=4 BulkAction.Continues DescribeBulk
		DefaultPageSize=500 MaxPageBytes=1048576 MaxPageExamined=10000 MaxPageSize=5000 WatchPageBytes=262144 WatchPageRows=500
		StatusAny=6 StateFailed=3 StateAbandoned=5 OrderNewest=1 OrderEnded=2 OrderDuration=3 OrderAttempts=4 Unforeseen
		OutputSuccess=1 DefinitionMatcher SessionScope.ScopeID Errorf RegistrationBytes ShellWord MatchesLock`,
	"only a backup uses these, and no entry": `
		CodeCorrupt=24 CodeOf FieldValueStore="value_store"`,
	"spec 20.1 fixes which processes are locks and slots, and the field of their rejections": `
		HasLockMark IsJob IsPlainLock IsSlot MayBeLock ParseSlotID FieldLock="lock"`,
	"only the index of open questions goes by these, and no command reads it": `
		Round.Open Round.Describe Round.DeadlineMs Expired OutcomePath ParentPath SentNumber`,
	"spec 16.2 fixes which events open and close a question with approvers": `
		ApproversFormat=5 MayAsk RoundOf ClosedNumber Round.Approvers ApproversIn ErrNoApprovers`,
	"format 6 fixes how long the tokens of people last": `PersonTokenMs=900000 MaxIDTokenAgeMs=604800000`,
	"an estimate that no result depends on":             `RegistrationMemory MaxLimitKeys=4`,
	"spec A31 fixes the keys of a kind and of a hold":   `KindKeyPrefix="kind/" HoldKey="holdfast:hold" WithHold`,
}

// uses returns what a package reaches outside of itself: "name" of functions and
// variables and "name=value" of constants in package registry and its rules, and
// the paths of other packages.
func (s *source) uses() map[string]bool {
	found := make(map[string]bool)
	for _, object := range s.info.Uses {
		pkg := object.Pkg()
		if pkg == nil || pkg.Path() == "fsm" {
			continue
		}
		if pkg.Path() != module+"/registry" && pkg.Path() != module+"/internal/core/rules" {
			found[pkg.Path()] = true
			continue
		}
		switch object := object.(type) {
		case *types.Func:
			name := strings.NewReplacer(pkg.Path()+".", "", "(", "", ")", "", "*", "").Replace(object.FullName())
			found[name] = true
		case *types.Const:
			found[object.Name()+"="+strings.ReplaceAll(object.Val().ExactString(), " ", "_")] = true
		case *types.Var:
			if !object.IsField() {
				found[object.Name()] = true
			}
		}
	}
	return found
}

// unexplained returns what is reached and in no table, and the other way round.
func unexplained(uses map[string]bool, reached map[string]string) []string {
	var wrong []string
	values := make(map[string]string)
	explained := make(map[string]bool)
	for _, names := range reached {
		for _, name := range strings.Fields(names) {
			constant, value, _ := strings.Cut(name, "=")
			values[constant], explained[name] = value, true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		constant, value, _ := strings.Cut(name, "=")
		switch was, known := values[constant]; {
		case explained[name]:
		case known:
			wrong = append(wrong, fmt.Sprintf("%s is %s and was %s: versions that run side by side would apply an entry differently. "+
				"Keep the old value for older formats, `if s.Format >= N`, as docs/design/storage-formats.md says", constant, value, was))
		default:
			wrong = append(wrong, fmt.Sprintf("package fsm reaches %s: say in the table why it cannot change while the format stays. "+
				"If it can, what it returned must be decided before the log and stand in the command", name))
		}
		delete(explained, name)
		delete(values, constant)
	}
	for _, name := range slices.Sorted(maps.Keys(explained)) {
		if constant, _, _ := strings.Cut(name, "="); values[constant] != "" || !strings.Contains(name, "=") {
			wrong = append(wrong, "package fsm does not reach "+name+" any more: take it out of the table")
		}
	}
	return wrong
}

// TestWhatTheStateMachineStandsOnIsExplained: a change outside of package fsm can
// make replicas of two versions differ, and nobody who makes it would think of that.
func TestWhatTheStateMachineStandsOnIsExplained(t *testing.T) {
	for _, wrong := range unexplained(stateMachine(t).uses(), reached) {
		t.Error(wrong)
	}
	table := map[string]string{"why": "io MaxA=1 MaxB=2 Gone"}
	for found, want := range map[string]string{"MaxA=2": "MaxA is 2 and was 1", "MaxC=3": "reaches MaxC=3", "Clock": "reaches Clock", "time": "reaches time"} {
		uses := map[string]bool{"io": true, "MaxB=2": true, "Gone": true, "MaxA=1": found != "MaxA=2", found: true}
		maps.DeleteFunc(uses, func(_ string, used bool) bool { return !used })
		if got := unexplained(uses, table); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%s was judged as %q", found, got)
		}
	}
	if got := unexplained(map[string]bool{"io": true, "MaxA=1": true}, table); len(got) != 2 {
		t.Errorf("two names that are not reached were judged as %q", got)
	}
}
