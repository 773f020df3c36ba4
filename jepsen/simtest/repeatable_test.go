// Only `jepsen simulate` sets this tag, together with the overlay that adds these functions to the runtime.

//go:build slow && repeatable

package simtest

import "runtime"

func init() {
	startScheduler = runtime.StartSimulation
	setYields = runtime.SetSimulationYields
}
