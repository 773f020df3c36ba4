//go:build unix && slow

package trialcmd

import (
	"bytes"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/demo"
)

func TestDemoReport_FailedCheckIsError(t *testing.T) {
	var stdout bytes.Buffer
	g := &group{term: &ui.Terminal{Stdout: &stdout, Format: ui.FormatText}}
	err := g.showDemoReport(demo.Report{Checks: []demo.Check{{Promise: "one", Held: true}, {Promise: "two", Broken: "it was lost"}}})
	if err == nil || !strings.Contains(stdout.String(), "  PASS  one\n  FAIL  two: it was lost\n") {
		t.Errorf("%v\n%s", err, stdout.String())
	}
}
