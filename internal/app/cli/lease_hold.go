package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/registry"
)

type holdFlags struct {
	owner      registry.LeaseOwnerIdentity
	ttlMs      uint64
	ttl, grace time.Duration
	register   bool
}

func (a *app) leaseHold() *cobra.Command {
	flags := holdFlags{ttlMs: 30_000}
	cmd := &cobra.Command{
		Use:   "hold ID [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a command under a lease that is kept",
		Long: `Takes the lease of a process, runs a command, keeps the lease renewed as long as it
runs, and releases it afterwards. The exit code is the command's own; 128 and the
number of the signal that killed it; 3 when the lease is held by somebody else
(the command was not run then); 4 when the lease was lost (the command was ended).

The lease is that of a registered process. --register registers one first if there
is none: a name that stands for nothing but its lease, and that no worker is handed.

The command finds its lease in HOLDFAST_PROCESS_ID, HOLDFAST_FENCING_TOKEN and
HOLDFAST_LEASE_TOKEN, and the cluster in HOLDFAST_ADDRS and the variables for
certificates and tokens. Signals to this program are handed on to it.

When the lease cannot be renewed in time, or is another owner's, the command gets
SIGTERM, and SIGKILL when its grace is over, which is before anybody else can get
the lease. If this program is killed, the command is killed with it, before the lease
runs out:

  on Linux           with all that it has started, in the background too
  on other Unixes    with its process group (see below)
  on other systems   not at all: it runs on

A command can still be late, if this program was only stopped: resources that it writes
to should check its fencing token. What it has others start, such as systemd or a
container engine, is theirs.

Without a terminal on stdin the command is the leader of a process group of its own,
and signals reach all of that. With one it stays in the terminal's, which sends
Ctrl-C to all by itself. What the command leaves running when it ends by itself is not
under the lease any more.`,
		Example: `  holdfast lease hold nightly --register -- ./backup.sh
  holdfast lease hold job-7 --ttl 1m --grace 5s --owner host-a -- ./render.sh --full`,
		Args: holdArgs,
	}
	cmd.Flags().StringVar(&flags.owner.OwnerID, "owner", "", "the owner's `id` (default the host name)")
	cmd.Flags().StringVar(&flags.owner.IncarnationID, "incarnation", "", "the owner's incarnation, an `id`; the same one gets its lease back (default random)")
	bindTTL(cmd, &flags.ttlMs, "how long the lease lasts without a renewal")
	cmd.Flags().DurationVar(&flags.grace, "grace", 0, "how long the command may take to end after SIGTERM when the lease is lost (default a sixth of the ttl)")
	cmd.Flags().BoolVar(&flags.register, "register", false, "register the process first if there is none with this id")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := flags.complete(cmd); err != nil {
			return err
		}
		a.begun = true
		return a.withClient(func(s server) error { return a.hold(cmd.Context(), s, args[0], flags, args[1:]) })
	}
	return cmd
}

// holdArgs requires a process id, two dashes and a command.
func holdArgs(cmd *cobra.Command, args []string) error {
	switch dash := cmd.ArgsLenAtDash(); {
	case len(args) == 0 || dash == 0:
		return wrongUsage("process id", "%s needs the process id: %s", cmd.CommandPath(), cmd.UseLine())
	case dash < 0 || dash == len(args):
		return wrongUsage("command", "%s needs a command behind two dashes: %s", cmd.CommandPath(), cmd.UseLine())
	case dash > 1:
		return wrongUsage("process id", "%s takes one process id before the two dashes, but got %d arguments", cmd.CommandPath(), dash)
	}
	return nil
}

func (f *holdFlags) complete(cmd *cobra.Command) error {
	f.ttl = time.Duration(f.ttlMs) * time.Millisecond
	if !cmd.Flags().Changed("grace") {
		f.grace = f.ttl / 6
	} else if f.grace < 0 || f.grace > f.ttl/2 {
		return wrongUsage("--grace", "--grace %v is not between 0s and half of --ttl %v: give the lease a longer ttl", f.grace, f.ttl)
	}
	if !cmd.Flags().Changed("incarnation") {
		f.owner.IncarnationID = randomID()
	}
	if f.owner.OwnerID == "" {
		host, err := os.Hostname()
		if err != nil {
			return wrongUsage("--owner", "the host has no name to be the owner's id: give --owner")
		}
		f.owner.OwnerID = host
	}
	return nil
}

// commandEnded sets the exit code, where that is part of the answer.
type commandEnded struct{ code int }

func (e commandEnded) Error() string {
	return fmt.Sprintf("the command ended with exit code %d", e.code)
}

// hold claims the lease, runs the command, and releases the lease.
func (a *app) hold(ctx context.Context, s server, processID string, flags holdFlags, command []string) error {
	// Before the claim, so that no signal is lost.
	signals := make(chan os.Signal, 16)
	supervisor.NotifySignals(signals)
	defer signal.Stop(signals)

	if flags.register {
		if err := registerName(ctx, s, processID); err != nil {
			return err
		}
	}
	// Without liveness: if this program dies, the command may still run, so
	// nobody may take over the lease before it expires.
	lease, err := client.Claim(ctx, s, processID, flags.owner, flags.ttl, client.WithStopTime(flags.grace))
	var busy *client.BusyError
	if errors.As(err, &busy) {
		return a.showBusy(busy)
	} else if errors.Is(err, registry.ErrNotFound) {
		return fmt.Errorf("%w; --register registers it", err)
	} else if err != nil {
		return err
	}
	defer a.releaseLease(ctx, lease)
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("the command was not run: %w", err)
	}

	child, err := supervisor.Start(supervisor.Command{
		Args: command, Env: a.leaseEnv(lease.Lease()), OwnGroup: !a.interactive(),
		Stdin: a.stdin, Stdout: a.stdout, Stderr: a.stderr,
	})
	if err != nil {
		return err
	}
	code, err := child.Wait(lease, signals)
	if err != nil {
		a.report(err, a.output == outputJSON)
		return errNotHeld
	}
	if code != exitOK {
		return commandEnded{code}
	}
	return nil
}

// leaseEnv returns the environment variables that pass the lease and the cluster to the command.
func (a *app) leaseEnv(lease registry.ProcessLease) []string {
	return []string{
		"HOLDFAST_ADDRS=" + strings.Join(a.addrs, ","),
		"HOLDFAST_TLS_CA=" + a.tls.CA,
		"HOLDFAST_TLS_CERT=" + a.tls.Cert,
		"HOLDFAST_TLS_KEY=" + a.tls.Key,
		"HOLDFAST_TOKEN_FILE=" + a.tokenFile,
		"HOLDFAST_PROCESS_ID=" + lease.ProcessID,
		"HOLDFAST_FENCING_TOKEN=" + number(lease.FencingToken),
		"HOLDFAST_LEASE_TOKEN=" + lease.LeaseToken,
	}
}

// guardIfAsked does not return if lease hold started this process as the guard of its command.
func guardIfAsked() { supervisor.RunGuardIfRequested() }

// registerName registers a process that is only a name for the lease, if there
// is none. Workers ignore externally owned processes.
func registerName(ctx context.Context, s server, id string) error {
	input := registry.ProcessInput{Kind: registry.InputExternal}
	_, err := s.RegisterProcess(ctx, registry.ProcessRegistration{
		ID: id, Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.ExternallyOwned,
	})
	if errors.Is(err, registry.ErrAlreadyExists) {
		return nil
	}
	return err
}

// releaseLease reports an error, but does not fail the command.
func (a *app) releaseLease(ctx context.Context, lease *client.Lease) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), a.timeout)
	defer cancel()
	if err := lease.Release(ctx); err != nil {
		a.report(fmt.Errorf("the lease was not released and runs out by itself: %w", err), a.output == outputJSON)
	}
}

// showBusy writes the holder of the lease to stderr, because stdout belongs to
// the command.
func (a *app) showBusy(busy *client.BusyError) error {
	if a.output == outputJSON {
		line, err := registry.MarshalJSONText(registry.ProcessLeaseClaimOutcome{Busy: &busy.Holder})
		if err != nil {
			return fmt.Errorf("encode the answer: %w", err)
		}
		fmt.Fprintln(a.stderr, string(line))
		return errBusy
	}
	a.report(busy, false)
	return errBusy
}
