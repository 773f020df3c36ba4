package registrytest

import (
	"cmp"
	"slices"
)

// topics lists all checks, in the order of the spec.
var topics = []topic{
	{"Tier", tierChecks},
	{"Registration", registrationChecks},
	{"Hashes and JSON", jsonChecks},
	{"Forms", formChecks},
	{"Schemas", schemaChecks},
	{"Selectors", selectorChecks},
	{"Events", eventChecks},
	{"Replay", replayChecks},
	{"Terminal semantics", terminalChecks},
	{"Wakes", wakeChecks},
	{"Acks", ackChecks},
	{"Handles", handleChecks},
	{"Transfer", transferChecks},
	{"Session deletion", sessionDeletionChecks},
	{"Waits", waitChecks},
	{"First started", firstStartedChecks},
	{"Abandon", abandonChecks},
	{"External ref", externalRefChecks},
	{"Leases", leaseChecks},
	{"Reclaim", reclaimChecks},
	{"Fencing", fencingChecks},
	{"Questions about fences", needing(NeedsFences, fenceChecks)},
	{"Sessions", needing(NeedsSessions, sessionChecks)},
	{"Queue", needing(NeedsQueue, queueChecks)},
	{"Runs", needing(NeedsQueue, runChecks)},
	{"Starts and ends", needing(NeedsFinisher, finishChecks)},
	{"Search", needing(NeedsSearch, searchChecks)},
	{"Batches", needing(NeedsBatches, batchChecks)},
	{"Lists and pages", listChecks},
	{"Limits", slices.Concat(limitChecks, needing(NeedsCheapWrites, countedLimitChecks))},
	{"State", stateChecks},
	{"Retention", alone(retentionChecks)},
	{"Schedules", needing(NeedsClock, scheduleChecks)},
	{"Limit keys", needing(NeedsLimits, limitKeyChecks)},
	{"Lives and bulks", needing(NeedsLives, lifeChecks)},
	{"Trees", needing(NeedsTrees, treeChecks)},
	{"Keys", needing(NeedsKeys, keyChecks)},
	{"Prefetch and shared appends", needing(NeedsAppender, prefetchChecks)},
	{"Handler versions", needing(NeedsReplay, handlerVersionChecks)},
	{"Languages", needing(NeedsReplay, languageChecks)},
	{"Suspensions and cleanups", needing(NeedsReplay, replayStateChecks)},
	{"Permits", needing(NeedsPermits, permitChecks)},
	{"Budgets", needing(NeedsPermits, budgetChecks)},
	{"Conversations", needing(NeedsConversations, conversationChecks)},
	{"Open questions", needing(NeedsQuestions, questionChecks)},
	{"Failure handlers", needing(NeedsFailureHandlers, failureHandlerChecks)},
	{"Locks", needing(NeedsLocks, slices.Concat(lockChecks, slotChecks, temporaryLockChecks))},
	{"Observing locks", needing(NeedsLocks, lockObserverChecks)},
}

// needing gives the checks that name no capability of their own that of their topic.
func needing(need Need, checks []Check) []Check {
	for i := range checks {
		checks[i].Needs = cmp.Or(checks[i].Needs, need)
	}
	return checks
}

// alone marks all checks of a topic as interfering with others.
func alone(checks []Check) []Check {
	for i := range checks {
		checks[i].Alone = true
	}
	return checks
}
