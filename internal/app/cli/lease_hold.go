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
		Short: "Run a command while holding a lease (a distributed lock)",
		Long: `Claims the lease of a process, runs a command, renews the lease while the command runs,
and releases it afterwards. The exit code is the command's own, or 128 plus the number
of the signal that killed it. It is 3 if another owner holds the lease (the command is
not run), and 4 if the lease was lost (the command is terminated).

The process must be registered. With --register a missing one is created: it serves
only as the name of the lock, and is never dispatched to a worker.

The command receives its lease in HOLDFAST_PROCESS_ID, HOLDFAST_FENCING_TOKEN and
HOLDFAST_LEASE_TOKEN, and the cluster in HOLDFAST_ADDRS and the TLS and token
variables. Signals sent to holdfast are forwarded to it.

If the lease cannot be renewed in time or has passed to another owner, the command gets
SIGTERM, then SIGKILL after the grace period, which ends before the lease can expire.
If holdfast itself is killed, the command is killed before the lease expires:

  on Linux           with all of its descendants, including background processes
  on other Unixes    with its process group (see below)
  on other systems   not at all: it keeps running

The command can still outlive its lease if holdfast is suspended, so the resources that
it writes to should check its fencing token. Processes that it starts through systemd
or a container engine are not supervised.

If stdin is not a terminal, the command leads its own process group and signals go to
the whole group. Otherwise it stays in the terminal's group, which receives Ctrl-C
directly. Processes left running after the command exits are not covered by the lease.`,
		Example: `  holdfast lease hold nightly --register -- ./backup.sh
  holdfast lease hold job-7 --ttl 1m --grace 5s --owner host-a -- ./render.sh --full`,
		Args: holdArgs,
	}
	cmd.Flags().StringVar(&flags.owner.OwnerID, "owner", "", "owner `id` (default the host name)")
	cmd.Flags().StringVar(&flags.owner.IncarnationID, "incarnation", "", "incarnation `id` of the owner; the same incarnation reacquires its own lease (default random)")
	bindTTL(cmd, &flags.ttlMs, "how long the lease lasts without renewal")
	cmd.Flags().DurationVar(&flags.grace, "grace", 0, "grace period between SIGTERM and SIGKILL when the lease is lost (default a sixth of --ttl)")
	cmd.Flags().BoolVar(&flags.register, "register", false, "register the process if it does not exist")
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
		return wrongUsage("command", "%s needs a command after two dashes: %s", cmd.CommandPath(), cmd.UseLine())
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
		return wrongUsage("--grace", "--grace %v must be between 0s and half of --ttl %v: use a longer --ttl", f.grace, f.ttl)
	}
	if !cmd.Flags().Changed("incarnation") {
		f.owner.IncarnationID = randomID()
	}
	if f.owner.OwnerID == "" {
		host, err := os.Hostname()
		if err != nil {
			return wrongUsage("--owner", "cannot use the host name as the owner ID: set --owner")
		}
		f.owner.OwnerID = host
	}
	return nil
}

// commandEnded carries an exit code that is part of the result.
type commandEnded struct{ code int }

func (e commandEnded) Error() string {
	return fmt.Sprintf("the command exited with code %d", e.code)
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
	// The owner carries no liveness information: if this process dies the command may still be
	// running, so no other owner may reclaim the lease before it expires.
	lease, err := client.Claim(ctx, s, processID, flags.owner, flags.ttl, client.WithStopTime(flags.grace))
	var busy *client.BusyError
	if errors.As(err, &busy) {
		return a.showBusy(busy)
	} else if errors.Is(err, registry.ErrNotFound) {
		return fmt.Errorf("%w; pass --register to create it", err)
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

// guardIfAsked does not return if this process was started as the guard of a supervised command.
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
		a.report(fmt.Errorf("failed to release the lease; it will expire on its own: %w", err), a.output == outputJSON)
	}
}

// showBusy writes the holder of the lease to stderr, because stdout belongs to
// the command.
func (a *app) showBusy(busy *client.BusyError) error {
	if a.output == outputJSON {
		line, err := registry.MarshalJSONText(registry.ProcessLeaseClaimOutcome{Busy: &busy.Holder})
		if err != nil {
			return fmt.Errorf("encode the response: %w", err)
		}
		fmt.Fprintln(a.stderr, string(line))
		return errBusy
	}
	a.report(busy, false)
	return errBusy
}
