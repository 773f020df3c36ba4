package jobapi

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file lets a workflow with many waits omit those that cannot be ready first. The node retains nothing:
// a cursor has only replicated values, so it is valid under any leader. See docs/spec/job-api.md.

const (
	// omittedWaitsFormat shows that no node is left which would reject the request's fields.
	omittedWaitsFormat = 6
	// maxArrivals bounds a response. Beyond it, the worker lists all its waits again.
	maxArrivals = 1000

	// A cursor has the journal's last sequence, and the state's revision and clock.
	cursorLayout = "%d.%d.%d"
	// A key has a readiness, and sorts like it.
	keyLayout  = "%016d.%010d"
	noSequence = math.MaxUint32
)

func keyOf(r journal.Readiness) string {
	return fmt.Sprintf(keyLayout, r.ReadyMs, cmp.Or(r.ReadySequence, noSequence))
}

// checkPlaceholder treats the omitted waits like a timer for the time at which the first may be ready.
func (d *advance) checkPlaceholder(w *pb.JobWait) (p progress, _ error) {
	ms, sequence, _ := strings.Cut(w.NotBefore, ".")
	// The comparison below finds any error.
	p.ReadyMs, _ = strconv.ParseUint(ms, 10, 64)
	p.ReadySequence, _ = strconv.ParseUint(sequence, 10, 64)
	p.ReadySequence %= noSequence
	if d.in.Omitted == nil || w.Group > 0 || keyOf(p.Readiness) != w.NotBefore {
		return p, jobs.Fatal(rules.FailureInvalidStep, "a placeholder needs a key from an outlook as not_before, no group, and a request with omitted")
	}
	p.UntilMs = max(p.ReadyMs, 1) // 0 would mean never
	p.inPlace = p.UntilMs <= d.nowMs+shortTimerMs
	return p, nil
}

// beginOutlook fixes the next cursor. That precedes the time against which the waits are checked, so
// whatever comes too late for this request is an arrival for the next.
func (s *suspension) beginOutlook(ctx context.Context) error {
	if s.in.Omitted == nil {
		return nil
	}
	err := s.node.Read(ctx, func(v fsm.View) {
		s.outlook = &pb.JobOutlook{Cursor: fmt.Sprintf(cursorLayout, s.read, v.Position().Revision, v.Position().ClockMs)}
	})
	s.nowMs = s.node.NowMs()
	return err
}

// addArrivals reports the signals and children since the request's cursor. It returns placeholders for
// the omitted waits that they may have made ready.
func (s *suspension) addArrivals(ctx context.Context) (placeholders []*jobs.WorkflowWait, err error) {
	omitted := s.in.Omitted
	if omitted.GetCursor() == "" {
		return nil, nil
	}
	var sequence, revision, clockMs uint64
	_, malformed := fmt.Sscanf(omitted.Cursor, cursorLayout, &sequence, &revision, &clockMs)
	usable := malformed == nil && sequence <= s.read
	add := func(list *[]string, name string, ready journal.Readiness) {
		usable = usable && len(placeholders) < maxArrivals
		if usable {
			*list = append(*list, name)
			placeholders = append(placeholders, &jobs.WorkflowWait{WaitState: jobs.WaitState{Readiness: ready}, Omitted: true})
		}
	}
	if len(omitted.Signals) > 0 {
		s.any.Add(jobs.Condition{Signals: omitted.Signals})
		for _, signal := range s.replay.SignalsAfter(sequence) {
			add(&s.outlook.Signals, signal.Name, signal.Arrival())
		}
	}
	addChild := func(id string, endedAtMs uint64, succeeded bool) {
		list := &s.outlook.FailedChildren
		if succeeded {
			list = &s.outlook.Children
		}
		add(list, id, journal.Readiness{ReadyMs: endedAtMs})
	}
	complete := true
	if omitted.Children {
		err = s.node.Read(ctx, func(v fsm.View) { complete = v.ChildrenFinishedSince(s.job.ID, revision, clockMs, addChild) })
	}
	if !usable || !complete {
		s.askForAllWaits()
	}
	return placeholders, err
}

// askForAllWaits responds with an outlook that has no cursor.
func (s *suspension) askForAllWaits() {
	s.status.Outlook, s.status.RecheckMs = new(pb.JobOutlook), 1
}

// askForChildren prepares a suspension, which has to name all awaited children. The job first stays in its
// worker for about as long as that takes, or each of many quick children would cause one.
func (s *suspension) askForChildren() {
	const childrenPerMs = 20
	var dueMs uint64
	if tree := s.job.Descendants; tree != nil && s.job.UpdatedAtMs <= s.nowMs { // unless the clock was set back
		dueMs = s.job.UpdatedAtMs + min(tree.Running/childrenPerMs, shortTimerMs)
	}
	if s.nowMs < dueMs {
		s.status.RecheckMs = min(s.status.RecheckMs, dueMs-s.nowMs)
	} else {
		s.outlook.NeedsChildren = true
	}
}

// addOutlook completes the outlook. awaited has the state of each open wait.
func (s *suspension) addOutlook(open []openWait, awaited, offers []*jobs.WorkflowWait) {
	groups := make(map[uint32][]*jobs.WorkflowWait)
	for _, w := range awaited {
		groups[w.Group] = append(groups[w.Group], w)
	}
	anyReady := s.in.UntilMs > 0 && s.in.UntilMs <= s.nowMs
	for i, w := range awaited {
		members := awaited[i : i+1]
		if w.Group > 0 {
			members = groups[w.Group]
		}
		if w.Omitted || w != members[0] {
			continue
		}
		outlook := jobs.OutlookOf(members, offers)
		anyReady = anyReady || outlook.Ready
		m := &pb.JobWaitOutlook{Index: uint32(open[i].index), Missing: uint32(outlook.Missing), Divisible: outlook.Divisible}
		if outlook.Missing == 0 {
			m.Key, m.ReadyMs = keyOf(outlook.Readiness), outlook.ReadyMs
		}
		s.outlook.Waits = append(s.outlook.Waits, m)
	}
	if anyReady && !s.more { // a placeholder precedes it
		s.more, s.status.RecheckMs = true, 1
	}
	if s.room.take(proto.Size(s.outlook)) {
		s.status.Outlook = s.outlook
	} else {
		s.status.RecheckMs = 1
	}
}
