//go:build slow

package backupcmd

import (
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestRecover_URLAsTheDataDirectoryIsAUsageError(t *testing.T) {
	cmd := Recover(new(ui.Terminal), nil, new(cmdline.Environment), "test")
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetArgs([]string{"--data-dir", "s3:bucket", "--peers", "n1=127.0.0.1:1", "--yes"})
	err := cmd.Execute()
	if _, usage := errors.AsType[*cmdline.UsageError](err); !usage {
		t.Errorf("got %v, want a usage error", err)
	}
}

func TestRecover_RecreatedTokensKeepTheirRestrictions(t *testing.T) {
	var out strings.Builder
	g := &group{term: &ui.Terminal{Stdout: &out}}
	token := registry.Token{Name: "web", Role: registry.RoleSubmitter, Kinds: []string{"mail"}, KindPrefixes: []string{"shop."}, Outbox: "shop"}
	err := g.emitRecovered(recovered{VoidTokens: []registry.Token{token}}, "n1")
	if err != nil || !strings.Contains(out.String(), "--role submitter --kinds mail --kind-prefixes shop. --outbox shop") {
		t.Errorf("got %q, %v", &out, err)
	}
}
