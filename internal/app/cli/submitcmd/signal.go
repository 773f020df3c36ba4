package submitcmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// signalFlags turn a submission into a signal-or-submit.
type signalFlags struct {
	name, valueArg *string
	value          registry.JSON
}

func (f *signalFlags) bind(cmd *cobra.Command) {
	cmdline.BindOptional(cmd.Flags(), &f.name, "signal", "send the signal of this `name` to the job with the --unique key, or submit the job with it")
	cmdline.BindOptional(cmd.Flags(), &f.valueArg, "signal-value", "`JSON` value of --signal: inline, @file, or - for stdin (default null)")
	cmd.MarkFlagsMutuallyExclusive("signal", "jobs")
}

func (f *signalFlags) read(stdin io.Reader) (err error) {
	switch {
	case f.valueArg == nil:
		f.value = registry.JSON("null")
	case f.name == nil:
		err = cmdline.Usagef("signal", "--signal-value needs --signal, with the name of the signal")
	default:
		f.value, err = cmdline.ReadValue(stdin, registry.MaxJSONBytes, "signal-value", *f.valueArg)
	}
	return err
}

// submit submits a job, with the signal if there is one.
func (f *signalFlags) submit(ctx context.Context, s remote.Server, job registry.ProcessRegistration) (jobs.Submitted, error) {
	if f.name == nil {
		return jobs.Submit(ctx, s, job)
	}
	return jobs.SignalOrSubmit(ctx, ctx, s, job, *f.name, f.value)
}
