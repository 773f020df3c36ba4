package work

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry/memory"
)

func TestWorker_LogsActiveChaosVariables(t *testing.T) {
	names := []string{"HOLDFAST_BREAK", "HOLDFAST_MACHINE"}
	for _, value := range []string{"", "set"} {
		for _, name := range names {
			t.Setenv(name, value)
		}
		var log strings.Builder
		NewWorker(memory.New(), WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		for _, name := range names {
			if strings.Contains(log.String(), name+" is set") != (value != "") {
				t.Errorf("with %s=%q the log is: %s", name, value, &log)
			}
		}
	}
}
