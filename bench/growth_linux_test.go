package main

import (
	"os"
	"strings"
	"testing"
)

// The command growth starts its own binary as a worker.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "growth" {
		main()
		return
	}
	m.Run()
}

func TestGrowth_CountsAttemptsAndStarts(t *testing.T) {
	var out strings.Builder
	cmd := growthCommand()
	cmd.SetOut(&out)
	cmd.SetArgs(strings.Fields("--languages go --workers 1 --sizes 20,45 --min-items 1"))
	if err := cmd.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"| true | children | 20, 45 | 3, 6 | 2, 2 |",
		"| false | timers | 20, 45 | 3, 6 | 3, 6 |",
		"| false | open-signals | 20, 45 | 2, 2 | 2, 2 |",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, out.String())
		}
	}
}
