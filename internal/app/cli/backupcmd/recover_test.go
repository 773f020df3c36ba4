package backupcmd

import (
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
)

func TestRecover_URLAsTheDataDirectoryIsAUsageError(t *testing.T) {
	cmd := Recover(new(ui.Terminal), nil, new(cmdline.Environment))
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetArgs([]string{"--data-dir", "s3:bucket", "--peers", "n1=127.0.0.1:1", "--yes"})
	err := cmd.Execute()
	if _, usage := errors.AsType[*cmdline.UsageError](err); !usage {
		t.Errorf("got %v, want a usage error", err)
	}
}
