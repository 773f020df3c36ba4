//go:build unix

package cli

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// pasted returns the arguments that bash passes to holdfast for the command at the end of advice.
func pasted(t *testing.T, advice string) []string {
	t.Helper()
	_, command, _ := strings.Cut(advice, ": holdfast ")
	shell := exec.Command(prereqtest.Binary(t, "bash"), "-c", `printf '%s\0' `+command)
	shell.Dir = t.TempDir()
	output, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", advice, err, output)
	}
	return strings.Split(strings.TrimSuffix(string(output), "\x00"), "\x00")
}

func TestHints_AreSafeToPaste(t *testing.T) {
	const id = "-x'; echo $(echo ran)  \u202e"
	for _, info := range registry.Codes() {
		a := &app{term: ui.Terminal{Program: "holdfast"}, conn: &remote.Connector{}}
		hint := a.hint(registry.Errorf(info.Code, registry.Fields{ProcessID: id, SessionID: id}, "failed"))
		if !strings.Contains(hint, "echo") {
			continue
		}
		args := pasted(t, ui.OneLine(hint))
		if last := args[len(args)-2:]; last[1] != id || !slices.Contains([]string{"--", "--session"}, last[0]) {
			t.Errorf("%s: %s passes %q", info.Name, hint, args)
		}
	}

	d := newDesk(t)
	register := []string{"process", "register", "--id", id, "--input", `{"type":"external"}`, "--disposition"}
	d.must(append(register, "rerunnable")...)
	_, hint, _ := strings.Cut(d.run(append(register, "owner_bound")...).stderr, "\n")
	d.must(pasted(t, hint)...)

	_, hint, _ = strings.Cut(d.run("limit", "pause", "a b;*").stderr, ", use ")
	if got := pasted(t, ": holdfast "+hint); !slices.Equal(got, []string{"limit", "pause", "--each", "a b;"}) {
		t.Errorf("%s passes %q", hint, got)
	}
}
