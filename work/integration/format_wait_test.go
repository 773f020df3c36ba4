//go:build slow

package integration_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestWorker_WaitsForTheStorageFormat(t *testing.T) {
	t.Parallel()
	held := uint32(rules.LanguageFormat - 1)
	nodes := nodetest.Start(t, 1, func(c *node.Config) { c.HoldFormat = held })
	c := dial(t, nodes)
	awaitListing := func(awaitsFormat bool) {
		t.Helper()
		nodetest.Eventually(t, fmt.Sprint("the worker is listed with AwaitsFormat ", awaitsFormat), func() error {
			list, err := c.ListWorkers(t.Context(), registry.WorkerQuery{Kind: "plain"})
			if err == nil && (len(list.Workers) != 1 || list.Workers[0].AwaitsFormat != awaitsFormat) {
				return fmt.Errorf("%+v", list)
			}
			return err
		})
	}
	submit(t, c, "plain", nil, work.ID("plain"), work.Once())
	submit(t, c, "both", nil, work.ID("both"), work.Once())

	var log bytes.Buffer
	w := work.NewWorker(c, work.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	work.Handle(w, "plain", returning("plain"))
	work.Handle(w, "both", returning("plain"))
	work.HandleWorkflow(w, "both", returning("workflow"))
	work.HandleWorkflow(w, "workflow", returning("workflow"))
	stop := keepRunning(t, w)
	awaitListing(true)
	submit(t, c, "workflow", nil, work.ID("workflow"))
	expectText(t, c, "workflow", "workflow")
	for _, id := range []string{"plain", "both"} {
		if record := awaitState(t, c, id, registry.StateRunning); record.Runs.Attempts > 0 {
			t.Errorf("%s was claimed: %+v", id, record.Runs)
		}
	}

	nodes.Stop(0)
	held = 0
	nodes.StartAll()
	expectText(t, c, "plain", "plain")
	expectText(t, c, "both", "plain")
	awaitListing(false)
	stop()
	if count := strings.Count(log.String(), `level=ERROR msg="cannot claim plain jobs`); count != 1 {
		t.Errorf("the error was logged %d times:\n%s", count, &log)
	}
}
