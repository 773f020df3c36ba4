package cli

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) clusterCommand() *cobra.Command {
	return noun("cluster", "Look at the cluster, its leader and its members",
		"The nodes of a cluster hold the same state; one of them leads.",
		"  holdfast cluster status\n  holdfast cluster transfer-leadership --to n2",
		a.clusterStatus(), a.clusterCheck(), a.clusterInit(), a.clusterTransfer(), a.clusterAdd(), a.clusterReplace(), a.clusterRemove(), a.clusterMendClock(), a.clusterAcceptLoss(), a.clusterLogLevel())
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
		Short: "Show the members of the cluster",
		Long: `Shows the leader, the term and every member as far as it can be reached, and what
somebody should look at, with what to do: voters that are away, clocks, disks, lag,
certificates, versions, memory and the last backup. With
--verify every member also hashes its state at one and the same log entry; the
exit code is 1 if the hashes differ or a member gave none.`,
		Example: "  holdfast cluster status\n  holdfast cluster status --verify --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&verify, "verify", false, "compare the state of all members too")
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

// disagreement tells replicas that differ from members that did not answer.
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
			"the replicas differ at log index %d: keep the data folders of all of them, and do not restart any", report.Index)
	}
	return registry.Errorf(registry.CodeInternal, registry.Fields{},
		"not every member could be compared at log index %d: %s", report.Index, strings.Join(missing, ", "))
}

func (a *app) clusterTransfer() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:     "transfer-leadership",
		Short:   "Hand the leadership to another node",
		Long:    "Hands the leadership to the named voter, or to the most advanced one, and shows the cluster once a leader is known again.",
		Example: "  holdfast cluster transfer-leadership\n  holdfast cluster transfer-leadership --to n2",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&to, "to", "", "the `id` of the node that is to lead")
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

// credentialWords are for people.
var credentialWords = map[string]string{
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
	t.row("may fail", fmt.Sprintf("%d more", report.FailureTolerance))
	for _, m := range report.Members {
		if m.ID == report.Leader && m.Error == "" {
			text := fmt.Sprintf("%d MiB of memory, the quota is %d MiB", m.StateBytes>>20, m.StateQuota>>20)
			if m.StateFullMs > 0 {
				text += ", which it reaches on " + time.UnixMilli(int64(m.StateFullMs)).UTC().Format(time.DateOnly) + " at this pace"
			}
			t.row("state", text)
		}
	}
	if ends := report.Credentials(); len(ends) > 0 {
		t.row("ends next", fmt.Sprintf("%s %s, %s", credentialWords[ends[0].Kind], ends[0].Name, atTime(ends[0].EndsMs)))
	}
	t.line("")
	hashes := map[string]registry.MemberState{}
	header := []string{"ID", "ADDRESS", "VOTER", "ROLE", "APPLIED", "REVISION", "LAST CONTACT", "VERSION"}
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
			cells = append(cells, "unknown", "-", "-", "-", "-")
		} else {
			contact := time.Duration(m.LastContactMs) * time.Millisecond
			cells = append(cells, m.Role, number(m.AppliedIndex), number(m.Revision), contact.String(), m.Version)
		}
		if report.State != nil {
			cells = append(cells, shortHash(hashes[m.ID]))
		}
		t.row(cells...)
	}
	if report.State != nil {
		t.line("")
		t.row("same state everywhere", yesNo(report.State.Agree))
		t.row("at log index", number(report.State.Index))
	}
	findingRows(t, report.Findings)
}

// findingRows show what somebody should look at, each with what to do below it.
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

type buildVersion struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"`
	Modified bool   `json:"modified,omitempty"`
	Go       string `json:"go"`
}

func currentVersion() buildVersion {
	v := buildVersion{Version: "unknown", Go: runtime.Version()}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if info.Main.Version != "" {
		v.Version = info.Main.Version
	}
	for _, setting := range info.Settings {
		switch setting.Key {
		case "vcs.revision":
			v.Revision = setting.Value
		case "vcs.modified":
			v.Modified = setting.Value == "true"
		}
	}
	return v
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Show the version of this program",
		Long:    "Shows the version of this program, the revision it was built from and the Go version it was built with.",
		Example: "  holdfast version\n  holdfast version --output json",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return a.showVersion() },
	}
}

// bindVersion makes --version the same as the command version. cobra's own flag knows
// nothing of --output.
func (a *app) bindVersion(root *cobra.Command) {
	asked := root.Flags().Bool("version", false, "show the version of this program")
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if cmd == root && !*asked {
			return pflag.ErrHelp // whatever the variables hold
		}
		return a.prepare(cmd, args)
	}
	root.RunE = func(*cobra.Command, []string) error { return a.showVersion() }
}

func (a *app) showVersion() error {
	a.begun = true
	v := currentVersion()
	return a.emit(v, func(t *table) {
		t.row("version", v.Version)
		t.fact("revision", v.Revision)
		t.row("go", v.Go)
	})
}
