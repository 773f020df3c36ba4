package jobapi

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// eventLog is the events of one generation of a job at one moment. It shares them with the state, so
// its cost does not depend on their number.
type eventLog struct {
	*fsm.Life
	cluster   string
	historyID uint64
}

// readLog returns the log of the generation that job describes, or LifeEnded. It checks no permission:
// job must have been read with the caller's.
func readLog(ctx context.Context, node *cluster.Node, job *registry.ProcessRecord) (log eventLog, err error) {
	err = node.Read(ctx, func(v fsm.View) {
		log = eventLog{v.Life(job.ID), v.Position().ClusterID, v.Position().Word}
	})
	if err == nil && (log.Life == nil || log.Life.Life != job.Life) {
		err = registry.Errorf(registry.CodeLifeEnded, registry.Fields{ProcessID: job.ID},
			"job `%s` was continued or deleted while its journal was read: read it from the start", job.ID)
	}
	return log, err
}

// journalID is equal for two logs only if one is a prefix of the other. The generation alone would not
// do, because a cluster that was restored from a backup, or has lost writes, uses generations and
// sequences again. It does so under a new leader, and thus under a new history ID.
func (l eventLog) journalID() string {
	return fmt.Sprintf("%s.%d.%d", l.cluster, l.historyID, l.Life.Life)
}

// A journal of up to shortJournalBytes is not worth caching: it is parsed in about the time of the
// request that a worker would need to read only its end. An event counts as its payload plus eventBytes.
const (
	shortJournalBytes = 4 << 10
	eventBytes        = 256
)

func (l eventLog) short() bool { return !l.exceeds(shortJournalBytes) }

func (l eventLog) exceeds(bytes int) bool {
	size := 0
	for event := range l.Events() {
		size += len(event.Payload) + eventBytes
		if size > bytes {
			return true
		}
	}
	return false
}

// has reports whether an event meets a condition.
func (l eventLog) has(condition func(*registry.ProcessEvent) bool) bool {
	for event := range l.Events() {
		if condition(event) {
			return true
		}
	}
	return false
}
