// Package clustercmd has the commands cluster and debug.
package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

func Cluster(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("cluster", "Inspect and manage the cluster and its membership",
		"The nodes of a cluster replicate the same state with Raft. One of them is the leader.",
		"  holdfast cluster status\n  holdfast cluster transfer-leadership --to n2",
		g.clusterStatus(), g.clusterCheck(), g.clusterInit(), g.clusterTransfer(), g.clusterAdd(), g.clusterReplace(), g.clusterRemove(), g.clusterResetClock(), g.clusterMendClock(), g.clusterAcceptLoss(), g.clusterLogLevel())
}

// clusterReport is the status, with the state's hashes if they were asked for.
type clusterReport struct {
	registry.ClusterStatus
	State *registry.StateReport `json:"state,omitempty"`
}

func (g *group) clusterStatus() *cobra.Command {
	var verify bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the leader, the members and health findings",
		Long: `Shows the leader, the term and the status of every member that is reachable. Findings
list what needs attention and how to fix it: unreachable voters, clock skew, disks,
replication lag, certificate expiry, versions, memory and the last backup.

With --verify every member also hashes its state at the same log index. The exit code
is 1 if the hashes differ or a member other than a standby returned none.`,
		Example: "  holdfast cluster status\n  holdfast cluster status --verify --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&verify, "verify", false, "also compare the state hashes of all members")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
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
		if err := g.term.Emit(report, func(t *ui.Table) { statusRows(t, &report) }); err != nil {
			return err
		}
		if report.State != nil && !report.State.Agree {
			return disagreement(report.State)
		}
		return nil
	})
	return cmd
}

// diverged reports whether the members that returned a hash disagree.
func diverged(state *registry.StateReport) bool {
	hashes := make(map[string]bool)
	for _, member := range state.Members {
		hashes[member.Hash] = true
	}
	delete(hashes, "")
	return len(hashes) > 1
}

// disagreement returns an error that distinguishes diverged replicas from unreachable members.
func disagreement(report *registry.StateReport) error {
	if diverged(report) {
		return registry.Errorf(registry.CodeCorrupt, registry.Fields{},
			"the replicas have diverged at log index %d: preserve all data directories, and do not restart any node", report.Index)
	}
	var missing []string
	for _, member := range report.Members {
		if member.Hash == "" && !member.Standby {
			missing = append(missing, fmt.Sprintf("%s (%s)", member.ID, member.Error))
		}
	}
	return registry.Errorf(registry.CodeInternal, registry.Fields{},
		"not every member could be compared at log index %d: %s", report.Index, strings.Join(missing, ", "))
}

func (g *group) clusterTransfer() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:     "transfer-leadership",
		Short:   "Transfer leadership to another node",
		Long:    "Transfers leadership to the given voter, or to the most up-to-date one, and shows the\ncluster status once a leader is known.",
		Example: "  holdfast cluster transfer-leadership\n  holdfast cluster transfer-leadership --to n2",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&to, "to", "", "`id` of the node that should become leader")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		if err := s.TransferLeadership(ctx, to); err != nil {
			return err
		}
		return g.emitStatus(ctx, s)
	})
	return cmd
}

// awaitLeader returns the first status that names a leader.
func awaitLeader(s remote.Server, ctx context.Context) (registry.ClusterStatus, error) {
	for {
		status, err := s.ClusterStatus(ctx)
		if err == nil && status.Leader != "" {
			return status, nil
		}
		if !retry.Sleep(ctx, 50*time.Millisecond) {
			return status, cmp.Or(err, ctx.Err())
		}
	}
}

// credentialLabels describe each kind of credential in text output.
var credentialLabels = map[string]string{
	registry.CredentialNode: "certificate of node", registry.CredentialClient: "certificate of client", registry.CredentialCA: "certificate of", registry.CredentialToken: "token",
}

func statusRows(t *ui.Table, report *clusterReport) {
	t.Row("leader", cmp.Or(report.Leader, "none known"))
	t.Row("term", ui.Number(report.Term))
	t.Row("cluster id", cmp.Or(report.ClusterID, "none yet"))
	var format uint32
	for _, m := range report.Members {
		format = max(format, m.Format)
	}
	// A node knows its format only once it has replayed its log, which needs a leader.
	if report.Leader == "" && format < fsm.OldestServedFormat {
		t.Row("format", "unknown")
	} else {
		t.Row("format", ui.Number(uint64(format)))
	}
	t.Row("failure tolerance", fmt.Sprint(report.FailureTolerance))
	for _, m := range report.Members {
		if m.ID == report.Leader && m.Error == "" {
			text := fmt.Sprintf("%d MiB of memory, quota %d MiB", m.StateBytes>>20, m.StateQuota>>20)
			if m.StateFullMs > 0 {
				text += ", full on " + time.UnixMilli(int64(m.StateFullMs)).UTC().Format(time.DateOnly) + " at the current growth rate"
			}
			t.Row("state", text)
		}
	}
	if ends := report.Credentials(); len(ends) > 0 {
		t.Row("next expiry", fmt.Sprintf("%s %s, %s", credentialLabels[ends[0].Kind], ends[0].Name, ui.Time(ends[0].EndsMs)))
	}
	t.Line("")
	hashes := map[string]registry.MemberState{}
	header := []string{"ID", "ADDRESS", "VOTER", "ROLE", "APPLIED", "REVISION", "LAST CONTACT", "VERSION", "TZDATA"}
	if report.State != nil {
		header = append(header, "STATE")
		for _, member := range report.State.Members {
			hashes[member.ID] = member
		}
	}
	t.Row(header...)
	for _, m := range report.Members {
		cells := []string{m.ID, m.Addr, ui.YesNo(m.Voter)}
		if m.Standby {
			cells[2] = "standby"
		}
		if m.Error != "" {
			cells = append(cells, "unknown", "-", "-", "-", "-", "-")
		} else {
			contact := time.Duration(m.LastContactMs) * time.Millisecond
			cells = append(cells, m.Role, ui.Number(m.AppliedIndex), ui.Number(m.Revision), contact.String(), m.Version, cmp.Or(m.TZData, "-"))
		}
		if report.State != nil {
			cells = append(cells, shortHash(hashes[m.ID]))
		}
		t.Row(cells...)
	}
	if report.State != nil {
		t.Line("")
		t.Row("same state everywhere", agreementText(report.State))
		t.Row("at log index", ui.Number(report.State.Index))
	}
	findingRows(t, report.Findings)
}

// agreementText tells diverged replicas apart from replicas that could not be compared.
func agreementText(state *registry.StateReport) string {
	if !state.Agree && !diverged(state) {
		return "unknown: not every member responded"
	}
	if state.Agree && slices.ContainsFunc(state.Members, func(m registry.MemberState) bool { return m.Hash == "" }) {
		return "yes, but a standby did not respond in time"
	}
	return ui.YesNo(state.Agree)
}

// findingRows prints each finding with its advice below it.
func findingRows(t *ui.Table, findings []registry.Finding) {
	for _, f := range findings {
		t.Line("")
		t.Line(f.Severity + ": " + ui.OneLine(about(f)))
		t.Line("  " + ui.OneLine(f.Advice))
	}
}

func about(f registry.Finding) string {
	if f.Node == "" {
		return f.Text
	}
	return f.Node + ": " + f.Text
}

func shortHash(m registry.MemberState) string {
	return cmp.Or(m.Hash[:min(len(m.Hash), 12)], "unknown")
}

// The exit codes of cluster check follow the Nagios plugin convention.
const (
	checkOK       = 0
	checkWarning  = 1
	checkCritical = 2
	CheckUnknown  = 3
)

// CheckPath identifies the command. A usage error must exit with UNKNOWN rather than with 2, which
// monitoring systems read as CRITICAL.
const CheckPath = "holdfast cluster check"

// severityCodes has the severities that are worse than checkOK.
var severityCodes = map[string]int{registry.SeverityWarning: checkWarning, registry.SeverityCritical: checkCritical}

var checkStates = map[int]string{checkOK: "OK", checkWarning: "WARNING", checkCritical: "CRITICAL", CheckUnknown: "UNKNOWN"}

// checkReport is the result of cluster check.
type checkReport struct {
	// Code is the exit code, and State is its name.
	Code  int    `json:"code"`
	State string `json:"state"`
	Text  string `json:"text"`
	// Findings are those of cluster status.
	Findings []registry.Finding `json:"findings,omitempty"`
}

func (g *group) clusterCheck() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check cluster health in one line, for monitoring systems",
		Long: `Reports in one line whether the cluster needs attention. The exit codes follow the
convention of Nagios and Icinga: 0 OK, 1 warning, 2 critical, 3 no node responded.
Findings that "cluster status" lists as notices are ignored.

The monitor role is sufficient.`,
		Example: "  holdfast cluster check\n  holdfast cluster check --addrs 10.0.0.1:7400,10.0.0.2:7400 --timeout 5s --output json",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		report := newCheckReport(remote.Get(g.conn, cmd, remote.Server.ClusterStatus))
		if err := g.term.Emit(report, ui.Message(report.State+": "+report.Text)); err != nil {
			return err
		}
		return cmdline.ExitStatus(report.Code)
	}
	return cmd
}

// newCheckReport derives the result from a cluster status, or from the error of fetching it.
func newCheckReport(status registry.ClusterStatus, err error) checkReport {
	report := checkReport{Findings: status.Findings, Text: fmt.Sprintf("%s leads %s", status.Leader, ui.Count(len(status.Members), "node"))}
	var texts []string
	for _, f := range status.Findings {
		code := severityCodes[f.Severity]
		if code != checkOK {
			texts = append(texts, about(f))
		}
		report.Code = max(report.Code, code)
	}
	if len(texts) > 0 {
		report.Text = strings.Join(texts, "; ")
	}
	if err != nil {
		report.Code, report.Text = CheckUnknown, err.Error()
	}
	report.State = checkStates[report.Code]
	// Nagios treats everything after a "|" as performance data.
	report.Text = strings.ReplaceAll(report.Text, "|", "/")
	return report
}
