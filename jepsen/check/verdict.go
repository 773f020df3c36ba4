package check

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// Sentence states one guarantee that is checked.
type Sentence string

// The checked guarantees.
const (
	AnswersAgree     Sentence = "every response matches the model at the response's revision"
	AnswersCarryInfo Sentence = "every response from the state machine carries its revision, clocks and term"
	// Covers G4.
	RealTimeOrder Sentence = "real-time order: an operation that returned before another was invoked has no greater revision, clock or lease time"
	ClocksGrow    Sentence = "clock and lease time never decrease as revisions increase"
	// Covers G4.
	Linearizable Sentence = "the history is linearizable: Porcupine finds a linearization without using revisions"
	// Covers G1, G8.
	AckedStays Sentence = "every acknowledged event is in the log at the acknowledged sequence, with the type, payload and replay key that were sent"
	// Covers G5, G8.
	AtMostOnce Sentence = "an event is in the log at most once, acknowledged or not, however often it was retried under its replay key"
	// Covers G5.
	FirstAnswer Sentence = "an append returns the event as stored in the log, with its original timestamp"
	// Covers G5.
	MovedOnce Sentence = "a handle that only one client moves is where its acknowledged transfers put it: no transfer is applied twice"
	// Covers G8.
	RefusedIsAbsent Sentence = "a rejected append leaves no event"
	// Covers G8.
	NothingInvented Sentence = "every event in the log was sent by a client"
	// Covers G8.
	LogIsDense Sentence = "a process's event sequences start at 1 and have no gaps"
	// Covers G2.
	FenceHolds Sentence = "fencing tokens never decrease along an event log"
	// Covers G2, G10.
	StaleIsRefused Sentence = "no write is accepted under a lease that was released or superseded before the write was invoked"
	// Covers G9.
	EndIsFinal Sentence = "a process does not change status after its completion was acknowledged"
	// Covers G9.
	LivesAreApart Sentence = "nothing from a pruned generation of a process appears in a later one"
	BatchIsWhole  Sentence = "a batch is atomic: it takes effect entirely at one point in time, or not at all"
	// Covers G3.
	TokensAreUnique Sentence = "no two lease grants share a fencing token"
	// Covers G3.
	TokensGrow Sentence = "a claim gets a greater fencing token than every lease grant that has a smaller revision or was acknowledged before the claim was invoked"
	// Covers G6, G10.
	OneHolder Sentence = "at most one owner holds a process's lease at any lease time: no lease is granted before the previous one has expired or been released"
	// Covers G7.
	TrustEndsFirst Sentence = "a lease handle stops trusting its lease before the next holder acquires it, however late responses arrive"
	// Covers G6.
	NoLostUpdate  Sentence = "a counter under a lock loses no update: each holder reads every earlier increment, and nobody else writes before it does"
	NoEarlyRetry  Sentence = "ClaimNext dispatches no process before its retry delay has elapsed"
	OnlyWhatRuns  Sentence = "ClaimNext dispatches no process whose completion was acknowledged"
	AttemptsCount Sentence = "each dispatch of a process has a greater attempt number than the previous one"
	ParkedWaits   Sentence = "ClaimNext dispatches no suspended process before an event or time that it waits for"
	// Covers G10.
	PriorityHolds Sentence = "ClaimNext dispatches nothing while a process of higher priority is ready"
	FailuresEnd   Sentence = "a process that is out of attempts is not dispatched again, and finishes with its last failure"
	// Covers G10.
	NothingIsLost Sentence = "by the end of the run, every queued process has finished or is suspended for an event that has not arrived"
	// Covers G10.
	WorkIsFound Sentence = "after the faults, ClaimNext dispatches ready work within ten seconds"
	// Covers G14.
	JobsEndOnce Sentence = "every job finishes exactly once: with the outcome of its last attempt, or because it ran out of attempts or time"
	// Covers G7.
	OneAttempt Sentence = "no attempt of a job starts while an earlier attempt still trusts its lease"
	// Covers G14.
	StepsAreKept Sentence = "once an attempt has got the result of a step or wait, every later attempt gets the same result and does not rerun the step"
	// Covers G14.
	KeysAreStable  Sentence = "a step's idempotency key is the same in every execution, and no other step shares it"
	CausesRunAgain Sentence = "a continued job reruns the step whose failure failed the job"
	// Covers G23.
	SignalsArrive Sentence = "signals reach a job in order, exactly once"
	// Covers G24.
	AnswersArrive   Sentence = "an accepted answer reaches the question that it was given for, and no other"
	ChildrenAwaited Sentence = "a job that awaits other jobs gets their results"
	// Covers G14.
	FailuresCount   Sentence = "an attempt counts as failed if its handler failed, but not if it finished the job, was suspended, snoozed or was stopped"
	LeasesGivenBack Sentence = "without faults, a worker loses no lease and releases all of its leases at shutdown"
	UnseenStays     Sentence = "no handler receives a job that is still delayed or whose deadline has passed"
	WorkersStay     Sentence = "no worker exits unexpectedly, whatever its handlers do"
	TimesHaveJobs   Sentence = "from its first job on, every occurrence of a schedule outside its pauses has a job; of missed runs, the latest 100 are backfilled"
	OneJobATime     Sentence = "no occurrence of a schedule has two jobs, and no job is created before its occurrence"
	PausesHold      Sentence = "a schedule stays paused until it is resumed, and no occurrence during the pause has a job"
	NewestCounts    Sentence = "while a worker of a newer release is running, a schedule creates no job of an older release"
	// Covers G17.
	LimitsHold Sentence = "ClaimNext dispatches no job with a key that is paused or at its concurrency limit"
	// Covers G17.
	RatesHold Sentence = "no window of lease time has more dispatches under a key than its rate limit allows"
	// Covers G17.
	RoomIsUsed Sentence = "a claim with free slots skips no job whose keys have unreserved capacity, and returns within ten fault-free seconds"
	// Covers G17.
	TurnsAreTaken  Sentence = "jobs with capacity are dispatched in queue order unless one has a reservation, and each dispatch moves the jobs of a round-robin key to the back"
	ContinuedOnce  Sentence = "a bulk operation continues a job at most once, and only if the job matched its filter when the operation started"
	BulksMissNone  Sentence = "every bulk operation finishes, and by then every job that matched its filter at the start has been continued"
	HeadroomIsUsed Sentence = "no step or child of a started job is rejected for lack of memory before the headroom is low"
	TreesDrain     Sentence = "trees that fill the state all complete, if the completed ones are deleted"
	ResultsWait    Sentence = "a full state makes a running job wait: it repeats no step and fails no attempt"
	StartedGoFirst Sentence = "while the headroom is low, ClaimNext dispatches started jobs first, and a fresh job only if none of its kind has a live lease"
	// Covers G6.
	NoEarlyEnd Sentence = "no lease expires before its TTL has elapsed in lease time, and lease time advances no faster than real time"
	// Covers G6.
	LeasesOutlive   Sentence = "an outage without a quorum advances lease time by at most two seconds, or by one if the leader changes, so it expires no lease with more time left"
	LeaseTimePasses Sentence = "without faults, lease time keeps within a second of real time, so an outage extends leases by at most its duration plus a second"
	ExpiredIsFree   Sentence = "without faults, a lease that is not renewed can be claimed within a second after its TTL"
	// Covers G13.
	WatchIsDense Sentence = "a watch delivers the events of one generation after its cursor, in order and exactly once"
	// Covers G13.
	WatchIsLog       Sentence = "every event that a watch delivers matches the log of its generation"
	WatchIsCommitted Sentence = "a watch delivers only events that a client wrote and that are in the final log, unless their generation was pruned"
	WatchIsFresh     Sentence = "a stream is not stale when it opens: it reflects every revision, process and generation that was acknowledged earlier"
	// Covers G13.
	StreamEnds Sentence = "a watch fails only if its generation was pruned or the process does not exist, and a feed only if its cursor was compacted"
	// Covers G13.
	StreamResumes  Sentence = "a resumed stream starts directly after the last item that the previous stream delivered"
	NodesFollow    Sentence = "no node sends out-of-order or unrequested items on a stream, which clients detect and hide by reopening the stream"
	StreamsCatchUp Sentence = "every stream catches up within 20 seconds after the last fault and the last write"
	// Covers G13.
	FeedIsDense Sentence = "a feed delivers the changes of every revision after its cursor, in order and exactly once"
	FeedIsTrue  Sentence = "a feed's changes match the acknowledged write of their revision in process, generation, kind and sequence"
	// Covers G13.
	FeedsAgree      Sentence = "all feeds agree on each revision, whichever node serves them"
	FeedIsExplained Sentence = "a feed delivers no change that no client requested, and none that is inconsistent with the generation of its process"
	// Covers G1.
	OneLeader Sentence = "no term has two leaders"
	// Covers G1, G3, G11.
	ReplicasAgree Sentence = "all replicas have the same state at the same log index"
	// Covers G12.
	NodesStay Sentence = "no node exits unexpectedly"
	// Covers G1.
	OldCopiesEnd     Sentence = "a node with a rolled-back data directory exits if a running member knows that its log was longer"
	IntrudersStayOut Sentence = "no unauthenticated or unauthorized call succeeds"
	// Covers G12.
	LeaderReturns     Sentence = "after every fault, the cluster recovers and serves through every node"
	ClientsFollow     Sentence = "running clients, holders, workers and watchers work again within ten seconds of the cluster, even if its nodes have moved or were replaced"
	HoldersKeepLeases Sentence = "a holder keeps its lease while all nodes are replaced, one after another"
)

// The checked guarantees of queues for locks, slots and temporary locks.
const (
	// Covers G26.
	WaitersKeepOrder Sentence = "while one leader lasts, a waiter that is in the queue and keeps calling is not overtaken by one that began later"
	// Covers G6.
	SlotsLimitHolders Sentence = "no holder shares a name with more holders than its own call allowed, and each learns the number of its slot"
	// Covers G3.
	TokensOutliveLocks Sentence = "the fencing tokens of a temporary lock still grow after its deletion"
	// Covers G3.
	HoldersGetNewTokens Sentence = "each holder of a lock has a greater fencing token than the previous one"
	LocksAreGranted     Sentence = "the workers of every language get a lock, and its only error is its loss"
)

// The checked guarantees of trees.
const (
	// Covers G15.
	OneChildAName Sentence = "a parent has one child for each name and epoch, however often it is replayed"
	// Covers G15.
	StaleSpawnsNothing Sentence = "an attempt that has lost its lease spawns no child"
	// Covers G15.
	NothingStartsBelow Sentence = "below a canceled or finished job, nothing is dispatched except to clean up"
	// Covers G15.
	NothingRunsOnBelow     Sentence = "the running handlers of a tree stop soon after its root is canceled"
	OnlyStoppedAreCanceled Sentence = "a parent cancels no detached child, and no child of its cleanup before it has finished"
	CleanupRuns            Sentence = "a suspended job with a cleanup timeout is resumed before it finishes as canceled, unless it is forced or runs out of time"
	ReplacedStaysFailed    Sentence = "a child that its parent has replaced, with a fallback or by a restart, is not continued"
	// Covers G15.
	TreesSettle      Sentence = "after the faults, every job of a tree finishes, and the root counts its descendants correctly"
	TreesGoWhole     Sentence = "a tree is deleted as a whole: no job before its root, and every job after it"
	TreesAreRetained Sentence = "retention deletes no tree before its period has passed, or while one of its jobs is unfinished"
)

// The checked guarantees of unique, debounce and serial keys.
const (
	// Covers G16.
	SerialRunsInOrder Sentence = "the jobs of a serial key run one at a time, in the order of their submission"
	// Covers G16.
	UniqueIsAlone Sentence = "a unique or debounce key has one holder at a time, and a duplicate names that holder"
	// Covers G16.
	NoSubmissionIsLost Sentence = "a submission that is debounced or unique until started is followed by a run"
	RunsGetTheirInput  Sentence = "a job runs with its own input, or with that of the last submission that was debounced into it"
	// Covers G16.
	RepeatsChangeNothing Sentence = "a repeated submission returns the same job as before, creates no job and overwrites no input"
)

// The checked guarantees of limits on steps, budgets and at-most-once steps.
const (
	// Covers G21.
	StepSlotsHold Sentence = "no more steps run under a key than its concurrency allows, except those that have lost their lease"
	// Covers G21.
	StepRatesHold Sentence = "no window of lease time grants steps more starts or units than a rate allows"
	// Covers G21.
	BudgetsHold Sentence = "steps that keep to their estimates never spend or reserve more than a budget has, and each raise counts once"
	// Covers G21.
	UsageIsCharged      Sentence = "a job and its budgets are charged at least what its steps used, also in attempts that were cut off"
	DenialsAreJustified Sentence = "a step fails with budget_exhausted only if a budget that does not wait has too little left"
	// Covers G21.
	NoPermitLeaks Sentence = "after the faults, every job with permits completes, and leaves no slot, waiter or reservation behind"
	// Covers G21.
	OnceRunsOnce Sentence = "the function of an at-most-once step never runs twice"
)

// The checked guarantees of the job API, output streams, large values and the archive.
const (
	// Covers G16.
	SubmittedOnce Sentence = "a submission creates one job, however often it is sent, and its client gets that job's result"
	// Covers G2, G18.
	SupersededIsFenced Sentence = "an attempt changes nothing once a later one has begun: it records no step, writes no text and does not finish the job"
	ChildrenArrive     Sentence = "each spawn creates one child, and its parent gets that child's result"
	// Covers G18.
	ReadersGetAllText Sentence = "a stream's reader gets the text of each recorded step, and the text between steps, once and in order; any other text is withdrawn by a reset"
	// Covers G19.
	ValuesAreWhole Sentence = "an input, a step's result or a job's result is read as it was written, however large it is"
	// Covers G20.
	ArchiveIsExact Sentence = "the archive has each finished job once, with its state, result and events, and nothing else that is not marked lost"
)

// The checked guarantees of the outbox and SQL steps.
const (
	// Covers G22.
	TransfersHappenOnce Sentence = "every committed transfer is debited once and credited once"
	// Covers G22.
	RollbacksDoNothing Sentence = "a transfer that was not committed has no effect"
	MoneyIsConserved   Sentence = "the total of the accounts and the transfers in transit never changes, and each balance is the sum of its transfers"
	// Covers G22.
	OutboxKeepsOrder Sentence = "the transfers of a serial key happen in the order of their commits, and each gets its signals in order"
	// Covers G22.
	StepResultsAreKept Sentence = "a SQL step returns the result of the transaction that committed"
	OutboxEmpties      Sentence = "after the faults, the outbox is empty, no row was rejected, and every job has completed"
)

// The checked guarantees of continue-as-new and signal-or-submit.
const (
	// Covers G23.
	SignalsAreReadOnce Sentence = "across generations and successors, every acknowledged signal is read exactly once however often it was sent, and no signal is read that was not sent"
	// Covers G23.
	SendersKeepOrder Sentence = "across generations and successors, the signals of one sender are read in the order in which it sent them"
	OneJobPerKey     Sentence = "signal-or-submit never gives a key two unfinished jobs"
	ClientsCarryOn   Sentence = "a new generation or a successor fails no signal or await, and a stream's reader gets the text of every generation"
)

// The checked guarantees of workflows.
const (
	// Covers G14.
	ReplaysAreExact Sentence = "every replay of a workflow sees the same calls, arguments, outcomes and times in the same order, and no other step runs"
	// Covers G22.
	RowsAreDelivered Sentence = "a workflow gets the result of a SQL step if and only if that has committed"
	// Covers G23, G24.
	TakenIsDelivered Sentence = "a signal or answer that a workflow has taken reaches its caller, and no other"
	WorkflowsEnd     Sentence = "after the faults, every workflow and child finishes, and no call of its client has failed"
)

// The checked guarantees of failure handlers.
const (
	// Covers G25.
	OneHandlerAFailure Sentence = "a generation that fails or is abandoned gets exactly one failure job, unless its handler is canceled while due, and no other gets any"
	// Covers G25.
	FailuresStayReadable Sentence = "the input and error of a failed job can be read until its failure job has finished"
	// Covers G25.
	RepairsAwaitHandlers Sentence = "no continue, restart or retry of a failed job begins while its handler is due or unfinished"
	HandlersDrain        Sentence = "after the faults, every failure job finishes, and retention and prunes then delete all jobs"
)

// Violation is evidence that a guarantee did not hold.
type Violation struct {
	Sentence Sentence `json:"sentence"`
	// Detail describes the evidence, and Ops has the indexes of the operations involved.
	Detail string `json:"detail"`
	Ops    []int  `json:"ops,omitempty"`
	AtNs   int64  `json:"at_ns,omitempty"`
}

// Error implements error.
func (v Violation) Error() string { return fmt.Sprintf("VIOLATED: %s\n%s", v.Sentence, v.Detail) }

func violated(sentence Sentence, format string, args ...any) Violation {
	return Violation{Sentence: sentence, Detail: fmt.Sprintf(format, args...)}
}

// about adds the operations involved in a violation.
func (v Violation) about(ops ...*history.Op) Violation {
	for _, o := range ops {
		index := o.Index
		if o.Whole != nil {
			index = o.Whole.Index
		}
		v.Ops = append(v.Ops, index)
		v.AtNs = max(v.AtNs, o.InvokeNs, o.ReturnNs)
	}
	return v
}

// Verdict is the result of one checker.
type Verdict struct {
	Checker string `json:"checker"`
	// Checked counts what the checker has examined. If that was nothing, all its numbers are zero.
	Checked    string      `json:"checked"`
	Violations []Violation `json:"violations,omitempty"`
	// Undecided says why the checker was inconclusive, if it was.
	Undecided string  `json:"undecided,omitempty"`
	Seconds   float64 `json:"seconds"`
}

// Idle reports whether the history had nothing for the checker.
func (v Verdict) Idle() bool {
	return len(v.Violations) == 0 && !strings.ContainsAny(v.Checked, "123456789")
}

// NothingChecked is the verdict that [Judge] adds for a history without checked work.
// Such a history violates no guarantee, but must not pass.
var NothingChecked = Verdict{
	Checker: "workload", Checked: "nothing",
	Undecided: "nothing was checked, because the run had no operation with a response; raise --time, or read the nodes' logs",
}

// Verdicts has one verdict of each checker.
type Verdicts []Verdict

// Active returns the verdicts of the checkers that had something to check.
func (v Verdicts) Active() Verdicts { return slices.DeleteFunc(slices.Clone(v), Verdict.Idle) }

// checkedWork reports whether a checker has examined what clients or workers did. Even an unused
// cluster has a leader, and replicas that agree.
func (v Verdicts) checkedWork() bool {
	return slices.ContainsFunc(v.Active(), func(verdict Verdict) bool { return verdict.Checker != "leaders" && verdict.Checker != "recovery" })
}

// Violations returns the violations that the checkers have found.
func (v Verdicts) Violations() (all []Violation) {
	for _, verdict := range v {
		all = append(all, verdict.Violations...)
	}
	return all
}

// Undecided describes each inconclusive checker.
func (v Verdicts) Undecided() (texts []string) {
	for _, verdict := range v {
		if verdict.Undecided != "" {
			texts = append(texts, verdict.Checker+": "+verdict.Undecided)
		}
	}
	return texts
}

// Options describe the run of a history, and bound the time of its checkers.
type Options struct {
	// Nodes is how many replicas must agree at the end. Zero skips that check.
	Nodes int
	// Complete means that the run finished: all faults were healed and everything was read back.
	Complete bool
	// Locks means that the workers used locks instead of running jobs.
	Locks bool
	// Porcupine bounds the duration of each linearizability search.
	Porcupine time.Duration
	// Dir, if set, receives Porcupine's visualizations of non-linearizable histories.
	Dir string
}

// maxViolations bounds the violations that one checker reports.
const maxViolations = 20

// Judge runs all checkers over a history.
func Judge(h *history.History, options Options) Verdicts {
	h.CountFromOne()
	v := newView(h.With(parts(h.Ops)), options)
	each := newView(h.With(single(v.Ops)), options)
	var verdicts Verdicts
	for _, c := range []struct {
		name  string
		view  *view
		check func(*view) ([]Violation, string, string)
	}{
		{"model", v, checkModel},
		{"order", v, checkOrder},
		{"leaders", v, checkLeaders},
		{"logs", v, checkLogs},
		{"batches", v, checkBatches},
		{"handles", v, checkHandles},
		{"ends", v, checkEnds},
		{"lives", each, checkLives},
		{"watches", v, checkWatches},
		{"feeds", v, checkFeeds},
		{"tokens", each, checkTokens},
		{"holders", each, checkHolders},
		{"trust", v, checkTrust},
		{"counter", v, checkCounter},
		{"lock order", v, checkLockOrder},
		{"slots", v, checkSlots},
		{"deleted locks", v, checkDeletedLocks},
		{"queue", v, checkQueue},
		{"workers", v, checkWorkers},
		{"limits", v, checkLimits},
		{"repair", v, checkRepair},
		{"quota", v, checkQuota},
		{"trees", v, checkTrees},
		{"keys", v, checkKeys},
		{"permits", v, checkPermits},
		{"sdk jobs", v, ofSDK(checkSDKJobs)},
		{"sdk steps", v, ofSDK(checkSDKSteps)},
		{"sdk messages", v, ofSDK(checkSDKMessages)},
		{"sdk streams", v, ofSDK(checkSDKStreams)},
		{"sdk values", v, ofSDK(checkSDKValues)},
		{"sdk permits", v, ofSDK(checkSDKPermits)},
		{"sdk locks", v, ofSDK(checkSDKLocks)},
		{"sdk archive", v, ofSDK(checkSDKArchive)},
		{"bank", v, checkBank},
		{"conversations", v, checkConversations},
		{"workflows", v, checkWorkflows},
		{"failures", v, checkFailures},
		{"lease time", each, checkLeaseTime},
		{"porcupine register", each, checkRegisters},
		{"porcupine lease", each, checkLeases},
		{"recovery", v, checkRecovery},
	} {
		began := time.Now()
		violations, checked, undecided := c.check(c.view)
		if len(violations) > maxViolations {
			violations = violations[:maxViolations]
		}
		verdicts = append(verdicts, Verdict{c.name, checked, violations, undecided, time.Since(began).Seconds()})
	}
	if !verdicts.checkedWork() && len(verdicts.Violations()) == 0 {
		verdicts = append(verdicts, NothingChecked)
	}
	return verdicts
}
