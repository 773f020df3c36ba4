package workload

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// makeMeteredTree generates a tree of up to three levels. Its budget covers about half of its
// estimates, and waits to be raised in every other tree.
func (ws *Workers) makeMeteredTree(number int) history.MeteredPlan {
	name := fmt.Sprintf("metered-%04d", number)
	root := history.MeteredPlan{Name: name, Wait: number%2 == 0, Budgets: []string{name}, Steps: ws.makeMeteredSteps()}
	for range 3 {
		child := ws.makeMeteredChild(&root)
		if ws.draw(3) == 0 {
			child.Children = append(child.Children, ws.makeMeteredChild(&child))
		}
		root.Children = append(root.Children, child)
	}
	root.Budget = estimateOfTree(root) / 2
	return root
}

func (ws *Workers) makeMeteredChild(parent *history.MeteredPlan) history.MeteredPlan {
	child := history.MeteredPlan{
		Name: fmt.Sprint(parent.Name, "/", len(parent.Children)), Budgets: parent.Budgets,
		Detached: ws.draw(3) == 0, Lends: ws.draw(6) == 0, Steps: ws.makeMeteredSteps(),
	}
	if child.Lends {
		// Only one of these may borrow the job's slot, and the key has too few for the others.
		borrower := history.MeteredStep{Keys: []string{history.SlotKey}, Estimate: 5}
		child.Steps = append(child.Steps, slices.Repeat([]history.MeteredStep{borrower}, history.StepSlots+1)...)
	}
	if ws.draw(4) == 0 {
		child.Budget, child.Wait = uint64(20+ws.draw(60)), ws.draw(2) == 0
		child.Budgets = append(slices.Clip(parent.Budgets), child.Name)
	}
	return child
}

// makeMeteredSteps generates steps that run in parallel.
func (ws *Workers) makeMeteredSteps() (steps []history.MeteredStep) {
	const slot, rate, unit = history.SlotKey, history.RateKey, history.UnitKey
	for range 1 + ws.draw(3) {
		steps = append(steps, history.MeteredStep{
			Keys:     drawOf(ws, nil, []string{slot}, []string{slot}, []string{rate}, []string{unit}, []string{slot, rate}, []string{rate, unit}, []string{unit, slot}),
			Estimate: uint64(10 + ws.draw(35)),
			Once:     ws.draw(4) == 0,
		})
	}
	return steps
}

func estimateOfTree(plan history.MeteredPlan) uint64 {
	sum := estimateOfSteps(plan.Steps)
	for _, child := range plan.Children {
		sum += estimateOfTree(child)
	}
	return sum
}

func estimateOfSteps(steps []history.MeteredStep) (sum uint64) {
	for _, s := range steps {
		sum += s.Estimate
	}
	return sum
}
