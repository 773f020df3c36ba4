package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// toolCall is one item of the model's plan.
type toolCall struct {
	Tool     string `json:"tool"`
	Argument string `json:"argument"`
}

// findings are the mock tools' results. The figures are fictional.
var findings = map[toolCall]string{
	{"search", "electric bus running costs"}: "An electric bus costs €0.41 per km to run, against €0.78 for diesel.",
	{"fetch", "fleet-report.txt"}:            "The fleet report shows that 34 of our 40 routes need under 220 km a day.",
	{"search", "battery range in winter"}:    "At −10 °C, the range drops from 350 km to about 240 km.",
	{"calculate", "210000 / (0.37 * 70000)"}: "The higher purchase price is recovered in 8.1 years.",
}

// callTool runs a mock tool. The document from "fetch" has 5 MB, so it goes to the cluster's value
// store, which takes no code here or in the agent.
func callTool(ctx context.Context, run *work.Run, call toolCall) (string, error) {
	output, ok := findings[call]
	if !ok {
		return "", work.Fail("unknown_call", fmt.Errorf("no mock result for %v", call))
	}
	select {
	case <-time.After(400 * time.Millisecond):
	case <-ctx.Done():
		return "", ctx.Err()
	}
	if call.Tool == "fetch" {
		output = strings.Repeat("Route 12, bus 407: 183 km, 71 litres, no faults.\n", 102_041) + output
	}
	say("tool", "%s %q returned %d bytes", call.Tool, call.Argument, len(output))
	return output, run.Progress(len(output))
}
