package jobapi_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestMovedResults_ReadJournalRestoresThem(t *testing.T) {
	dir := t.TempDir()
	a := start(t, 1, func(c *node.Config) { c.ValueStore, c.StepValueThreshold = dir, 4<<10 })
	a.submit("j", "")
	x := a.poll()

	// A result stays inline before the cluster has its format, and if a busy machine makes the store slow.
	result, steps := fmt.Sprintf("%q", strings.Repeat("r", 5000)), 0
	nodetest.Eventually(t, "a moved result", func() error {
		steps++
		x.advance(`"records": [{"path": "%d", "result": %s}]`, steps, result).has(`{"recorded": [{"done": true, "large_value": null}]}`)
		_, err := a.registry.ReadValue(t.Context(), registry.ValueLocation{ProcessID: "j", Entry: fmt.Sprint(steps)})
		return err
	})
	x.finish(`"failure": {"retry_after_ms": 1}`)

	// The poll leaves the result to ReadJournal.
	a.poll().has(`{"journal_after": %d}`, steps-1)
	read := func() reply { return a.call("ReadJournal", `{"job_id": "j", "after": %d}`, steps-1) }
	nodetest.Eventually(t, "the restored result", func() error {
		if call := read().at("journal", 0); !matches(call.value, decode(t, `{"large_value": null, "value": `+result+`}`)) {
			return fmt.Errorf("the call is %.200s", call)
		}
		return nil
	})

	check(t, os.Rename(dir, filepath.Join(t.TempDir(), "unmounted")))
	read().has(`{"journal_id": null, "journal": [{"value": null, "large_value": {"size": %d}}]}`, len(result))
}
