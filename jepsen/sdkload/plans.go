package sdkload

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// The acts from which plans are drawn, as often as their weight. Children have no client to send
// them signals and answers.
var (
	childActs = []history.SDKActType{
		history.ActStep, history.ActStep, history.ActStream, history.ActStream, history.ActTimer, history.ActTimer, history.ActFail, history.ActLarge,
		history.ActOnce,
	}
	rootActs = slices.Concat(childActs, []history.SDKActType{
		history.ActStream, history.ActStream, history.ActSignal, history.ActSignal, history.ActSignal, history.ActQuestion, history.ActChildren, history.ActChildren,
	})
)

var stepActs = []history.SDKActType{history.ActStep, history.ActStream, history.ActLarge, history.ActOnce}

// drawPlan returns the plan of a job that a client submits.
func drawPlan(random *rand.Rand, name string) history.SDKPlan {
	plan := drawActs(random, name, rootActs, 3+random.IntN(4))
	plan.Repeats = random.IntN(2) == 0
	plan.Budget = random.IntN(2) == 0
	// A client polls for questions, which in TypeScript downloads the input each time.
	asks := slices.ContainsFunc(plan.Acts, func(act history.SDKAct) bool { return act.Type == history.ActQuestion })
	plan.LargeInput = !asks && random.IntN(8) == 0
	return plan
}

func drawActs(random *rand.Rand, name string, from []history.SDKActType, count int) history.SDKPlan {
	plan := history.SDKPlan{Name: name, Kind: []string{"strict", "lenient"}[random.IntN(2)], LargeResult: random.IntN(10) == 0}
	for i := range count {
		act := history.SDKAct{Type: from[random.IntN(len(from))]}
		// More limited steps would wait so long for the slots of killed workers that little else happens.
		act.Limited = slices.Contains(stepActs, act.Type) && random.IntN(3) == 0
		if act.Type == history.ActChildren {
			for child := range 1 + random.IntN(2) {
				act.Children = append(act.Children, drawActs(random, fmt.Sprintf("%s.%d.%d", name, i, child), childActs, 1+random.IntN(2)))
			}
		}
		plan.Acts = append(plan.Acts, act)
	}
	return plan
}

// drawTransaction draws a transaction of the bank.
func drawTransaction(random *rand.Rand, name string) history.Transaction {
	tx := history.Transaction{Name: name, RollBack: random.IntN(10) == 0}
	if random.IntN(20) == 0 {
		tx.HoldMs = random.IntN(1000)
	}
	serial := ""
	if random.IntN(4) == 0 {
		serial = fmt.Sprint("key", random.IntN(serialKeys))
	}
	for i := range 1 + random.IntN(3) {
		transfer := history.Transfer{
			Name: fmt.Sprint(name, ".", i), Transaction: name, Serial: serial, Signals: []string{},
			Source: random.IntN(accounts), Target: random.IntN(accounts), Amount: 1 + random.IntN(1000),
			Kind: []string{history.GoTransfer, history.SDKTransfer, history.SDKTransfer}[random.IntN(3)],
		}
		if random.IntN(8) == 0 {
			transfer.Signals = []string{transfer.Name + "/first", transfer.Name + "/second"}
		}
		tx.Transfers = append(tx.Transfers, transfer)
	}
	return tx
}
