package workload

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// crowdSize is more children than the leader cancels with one log entry.
const crowdSize = 300

// fate is what happens to a tree from outside.
type fate int

const (
	// undisturbed trees finish on their own, or after they were continued.
	undisturbed fate = iota
	// trimmed trees have one job below the root canceled.
	trimmed
	// The other trees may have endless jobs that their parents wait for.
	canceled
	forced
	timedOut
	// crowded trees are canceled once their crowd is complete.
	crowded
	// straggling trees are canceled while a child is leased to a holder that never reacts, so that
	// the child is still running when the root's retention period ends.
	straggling
)

// fates is the order in which trees meet their fates, so that a short run has each of them.
var fates = []fate{crowded, undisturbed, canceled, canceled, undisturbed, forced, trimmed, canceled, undisturbed, timedOut, canceled, forced, undisturbed, trimmed}

// makeTreePlan generates the plan of a root.
func (ws *Workers) makeTreePlan(root string, f fate) history.TreePlan {
	plan := ws.makeParent(2, f >= canceled)
	switch f {
	case undisturbed:
		plan.Does = history.AwaitAll
		plan.Children = append(plan.Children, history.TreePlan{TreePlace: history.TreePlace{Name: "call"}, Does: history.CallProvider})
	case canceled, forced, timedOut:
		plan.Does, plan.CleansUp = history.ReplaceFailed, f != timedOut && ws.draw(4) > 0
		child := history.TreePlan{TreePlace: history.TreePlace{Name: "endless"}, Does: history.Endless}
		if f == forced { // a suspended job whose cleanup the force must skip
			child = history.TreePlan{TreePlace: history.TreePlace{Name: "waits", CleansUp: true}, Does: history.AwaitAll, Children: []history.TreePlan{child}}
		}
		plan.Children = append(plan.Children, child)
	case crowded:
		plan = history.TreePlan{Does: history.AwaitAll, Crowd: crowdSize}
		for _, name := range []string{"grandchild", "child"} {
			plan.Name = name
			plan = history.TreePlan{Does: history.AwaitAll, Children: []history.TreePlan{plan}}
		}
	case straggling:
		plan = history.TreePlan{Does: history.AwaitAll, Crowd: 1, Children: []history.TreePlan{{TreePlace: history.TreePlace{Name: "sibling"}, Does: history.Succeed}}}
	}
	plan.Root = root
	return plan
}

// makeParent generates a job with up to the given number of levels below it. If doomed is set, an
// ancestor will stop it, so it may wait forever.
func (ws *Workers) makeParent(levels int, doomed bool) history.TreePlan {
	plan := history.TreePlan{Does: drawOf(ws, history.AwaitAll, history.AwaitAll, history.ReplaceFailed, history.ReplaceFailed, history.Race, history.Leave)}
	plan.CleansUp = ws.draw(3) == 0
	// The children of a root are never doomed by its task, because makeTreePlan may replace that.
	doomed = doomed || levels < 2 && (plan.Does == history.Race || plan.Does == history.Leave)
	for i := range 2 + ws.draw(2) {
		child := ws.makeLeaf(doomed)
		if levels > 1 && ws.draw(2) == 0 {
			child = ws.makeParent(levels-1, doomed)
		}
		child.Name = fmt.Sprint("child ", i)
		plan.Children = append(plan.Children, child)
	}
	return plan
}

func (ws *Workers) makeLeaf(doomed bool) history.TreePlan {
	if doomed && ws.draw(4) == 0 {
		return history.TreePlan{TreePlace: history.TreePlace{CleansUp: ws.draw(3) == 0}, Does: history.Endless}
	}
	if ws.draw(12) == 0 {
		return history.TreePlan{TreePlace: history.TreePlace{Detached: true}, Does: history.Succeed}
	}
	plan := history.TreePlan{TreePlace: history.TreePlace{Limited: ws.draw(2) == 0}, Does: history.Succeed}
	switch ws.draw(12) {
	case 0:
		plan.Does = history.Fail
	case 1, 2:
		plan.Does = history.CallProvider
	}
	return plan
}

func drawOf[T any](ws *Workers, choices ...T) T { return choices[ws.draw(len(choices))] }
