package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) clusterCommand() *cobra.Command {
	return noun("cluster", "Inspect and manage the cluster and its membership",
		"The nodes of a cluster replicate the same state with Raft. One of them is the leader.",
		"  holdfast cluster status\n  holdfast cluster transfer-leadership --to n2",
		a.clusterStatus(), a.clusterCheck(), a.clusterInit(), a.clusterTransfer(), a.clusterAdd(), a.clusterReplace(), a.clusterRemove(), a.clusterResetClock(), a.clusterMendClock(), a.clusterAcceptLoss(), a.clusterLogLevel())
}

// clusterReport is the status, with the state's hashes if they were asked for.
type clusterReport struct {
	registry.ClusterStatus
	State *registry.StateReport `json:"state,omitempty"`
}

func (a *app) clusterStatus() *cobra.Command {
	var verify bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the leader, the members and health findings",
		Long: `Shows the leader, the term and the status of every member that is reachable. Findings
list what needs attention and how to fix it: unreachable voters, clock skew, disks,
replication lag, certificate expiry, versions, memory and the last backup.

With --verify every member also hashes its state at the same log index. The exit code
is 1 if the hashes differ or a member returned none.`,
		Example: "  holdfast cluster status\n  holdfast cluster status --verify --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&verify, "verify", false, "also compare the state hashes of all members")
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
		var report clusterReport
		if verify {
			state, err := s.VerifyState(ctx)
			if err != nil {
				return err
			}
			report.State = &state
		}
		// VerifyState waits for a leader, so ask for the status after it.
		var err error
		if report.ClusterStatus, err = s.ClusterStatus(ctx); err != nil {
			return err
		}
		if err := a.emit(report, func(t *table) { statusRows(t, &report) }); err != nil {
			return err
		}
		if report.State != nil && !report.State.Agree {
			return disagreement(report.State)
		}
		return nil
	})
	return cmd
}

// disagreement returns an error that distinguishes diverged replicas from unreachable members.
func disagreement(report *registry.StateReport) error {
	hashes := map[string][]string{}
	var missing []string
	for _, member := range report.Members {
		if member.Hash == "" {
			missing = append(missing, fmt.Sprintf("%s (%s)", member.ID, member.Error))
			continue
		}
		hashes[member.Hash] = append(hashes[member.Hash], member.ID)
	}
	if len(hashes) > 1 {
		return registry.Errorf(registry.CodeCorrupt, registry.Fields{},
			"the replicas have diverged at log index %d: preserve all data directories, and do not restart any node", report.Index)
	}
	return registry.Errorf(registry.CodeInternal, registry.Fields{},
		"not every member could be compared at log index %d: %s", report.Index, strings.Join(missing, ", "))
}

func (a *app) clusterTransfer() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:     "transfer-leadership",
		Short:   "Transfer leadership to another node",
		Long:    "Transfers leadership to the given voter, or to the most up-to-date one, and shows the\ncluster status once a leader is known.",
		Example: "  holdfast cluster transfer-leadership\n  holdfast cluster transfer-leadership --to n2",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&to, "to", "", "`id` of the node that should become leader")
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
		if err := s.TransferLeadership(ctx, to); err != nil {
			return err
		}
		return a.emitStatus(ctx, s)
	})
	return cmd
}

func awaitLeader(ctx context.Context, s server) (registry.ClusterStatus, error) {
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for {
		status, err := s.ClusterStatus(ctx)
		if err == nil && status.Leader != "" {
			return status, nil
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			if err == nil {
				err = ctx.Err()
			}
			return status, err
		}
	}
}

// credentialLabels describe each kind of credential in text output.
var credentialLabels = map[string]string{
	registry.CredentialNode: "certificate of node", registry.CredentialClient: "certificate of client", registry.CredentialCA: "certificate of", registry.CredentialToken: "token",
}

func statusRows(t *table, report *clusterReport) {
	leader := report.Leader
	if leader == "" {
		leader = "none known"
	}
	t.row("leader", leader)
	t.row("term", number(report.Term))
	if report.ClusterID == "" {
		t.row("cluster id", "none yet")
	} else {
		t.row("cluster id", report.ClusterID)
	}
	var format uint32
	for _, m := range report.Members {
		format = max(format, m.Format)
	}
	t.row("format", number(uint64(format)))
	t.row("failure tolerance", fmt.Sprint(report.FailureTolerance))
	for _, m := range report.Members {
		if m.ID == report.Leader && m.Error == "" {
			text := fmt.Sprintf("%d MiB of memory, quota %d MiB", m.StateBytes>>20, m.StateQuota>>20)
			if m.StateFullMs > 0 {
				text += ", full on " + time.UnixMilli(int64(m.StateFullMs)).UTC().Format(time.DateOnly) + " at the current growth rate"
			}
			t.row("state", text)
		}
	}
	if ends := report.Credentials(); len(ends) > 0 {
		t.row("next expiry", fmt.Sprintf("%s %s, %s", credentialLabels[ends[0].Kind], ends[0].Name, atTime(ends[0].EndsMs)))
	}
	t.line("")
	hashes := map[string]registry.MemberState{}
	header := []string{"ID", "ADDRESS", "VOTER", "ROLE", "APPLIED", "REVISION", "LAST CONTACT", "VERSION", "TZDATA"}
	if report.State != nil {
		header = append(header, "STATE")
		for _, member := range report.State.Members {
			hashes[member.ID] = member
		}
	}
	t.row(header...)
	for _, m := range report.Members {
		cells := []string{m.ID, m.Addr, yesNo(m.Voter)}
		if m.Error != "" {
			cells = append(cells, "unknown", "-", "-", "-", "-", "-")
		} else {
			contact := time.Duration(m.LastContactMs) * time.Millisecond
			cells = append(cells, m.Role, number(m.AppliedIndex), number(m.Revision), contact.String(), m.Version, cmp.Or(m.TZData, "-"))
		}
		if report.State != nil {
			cells = append(cells, shortHash(hashes[m.ID]))
		}
		t.row(cells...)
	}
	if report.State != nil {
		t.line("")
		t.row("same state everywhere", agreementText(report.State))
		t.row("at log index", number(report.State.Index))
	}
	findingRows(t, report.Findings)
}

// agreementText tells diverged replicas apart from replicas that could not be compared.
func agreementText(state *registry.StateReport) string {
	hashes := make(map[string]bool)
	for _, member := range state.Members {
		if member.Hash != "" {
			hashes[member.Hash] = true
		}
	}
	if !state.Agree && len(hashes) <= 1 {
		return "unknown: not every member responded"
	}
	return yesNo(state.Agree)
}

// findingRows prints each finding with its advice below it.
func findingRows(t *table, findings []registry.Finding) {
	for _, f := range findings {
		t.line("")
		t.line(f.Severity + ": " + oneLine(about(f)))
		t.line("  " + oneLine(f.Advice))
	}
}

func about(f registry.Finding) string {
	if f.Node == "" {
		return f.Text
	}
	return f.Node + ": " + f.Text
}

func shortHash(m registry.MemberState) string {
	switch {
	case m.Hash == "":
		return "unknown"
	case len(m.Hash) > 12:
		return m.Hash[:12]
	default:
		return m.Hash
	}
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
