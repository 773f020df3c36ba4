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
type signalFlags struct{ name, value *string }

type submitter func(context.Context, remote.Server, registry.ProcessRegistration) (jobs.Submitted, error)

func (f *signalFlags) bind(cmd *cobra.Command) {
	cmdline.BindOptional(cmd.Flags(), &f.name, "signal", "send the signal of this `name` to the job with the --unique key, or submit the job with it")
	cmdline.BindOptional(cmd.Flags(), &f.value, "signal-value", "`JSON` value of --signal: inline, @file, or - for stdin (default null)")
	cmd.MarkFlagsMutuallyExclusive("signal", "jobs")
}

// submitter returns the call that the flags select.
func (f *signalFlags) submitter(stdin io.Reader) (_ submitter, err error) {
	value := registry.JSON("null")
	switch {
	case f.name == nil && f.value != nil:
		return nil, cmdline.Usagef("signal", "--signal-value needs --signal, with the name of the signal")
	case f.name == nil:
		return func(ctx context.Context, s remote.Server, job registry.ProcessRegistration) (jobs.Submitted, error) {
			return jobs.Submit(ctx, s, job)
		}, nil
	case f.value != nil:
		value, err = cmdline.ReadValue(stdin, registry.MaxJSONBytes, "signal-value", *f.value)
	}
	return func(ctx context.Context, s remote.Server, job registry.ProcessRegistration) (jobs.Submitted, error) {
		return jobs.SignalOrSubmit(ctx, ctx, s, job, *f.name, value)
	}, err
}
