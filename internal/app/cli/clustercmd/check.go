package clustercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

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

The observer role is sufficient.`,
		Example: "  holdfast cluster check\n  holdfast cluster check --addrs 10.0.0.1:7400,10.0.0.2:7400 --timeout 5s --output json",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var status registry.ClusterStatus
		err := g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) (err error) {
			status, err = s.ClusterStatus(ctx)
			return err
		})(cmd, args)
		report := newCheckReport(status, err)
		if err := g.term.Emit(report, func(t *ui.Table) { t.Row(report.State + ": " + report.Text) }); err != nil {
			return err
		}
		if report.Code != checkOK {
			return cmdline.ExitStatus(report.Code)
		}
		return nil
	}
	return cmd
}

// newCheckReport derives the result from a cluster status, or from the error of fetching it.
func newCheckReport(status registry.ClusterStatus, err error) checkReport {
	report := checkReport{Findings: status.Findings, Text: fmt.Sprintf("%s leads %s", status.Leader, ui.Count(len(status.Members), "node"))}
	var texts []string
	for _, f := range status.Findings {
		code := checkOK
		switch f.Severity {
		case registry.SeverityCritical:
			code = checkCritical
		case registry.SeverityWarning:
			code = checkWarning
		}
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
