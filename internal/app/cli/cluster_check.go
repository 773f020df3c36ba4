package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

// The exit codes of cluster check follow the Nagios plugin convention.
const (
	checkOK         = 0
	checkWarning    = 1
	checkCritical   = 2
	checkNotReached = 3
)

// checkPath identifies the command. A usage error must exit with UNKNOWN rather than with 2, which
// monitoring systems read as CRITICAL.
const checkPath = "holdfast cluster check"

var checkStates = map[int]string{checkOK: "OK", checkWarning: "WARNING", checkCritical: "CRITICAL", checkNotReached: "UNKNOWN"}

// checkReport is the result of cluster check.
type checkReport struct {
	// Code is the exit code, and State is its name.
	Code  int    `json:"code"`
	State string `json:"state"`
	Text  string `json:"text"`
	// Findings are those of cluster status.
	Findings []registry.Finding `json:"findings,omitempty"`
}

func (a *app) clusterCheck() *cobra.Command {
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
		err := a.calls(func(ctx context.Context, s server, _ []string) (err error) {
			status, err = s.ClusterStatus(ctx)
			return err
		})(cmd, args)
		report := newCheckReport(status, err)
		if err := a.emit(report, func(t *table) { t.row(report.State + ": " + report.Text) }); err != nil {
			return err
		}
		if report.Code != checkOK {
			return commandEnded{report.Code}
		}
		return nil
	}
	return cmd
}

// newCheckReport derives the result from a cluster status, or from the error of fetching it.
func newCheckReport(status registry.ClusterStatus, err error) checkReport {
	report := checkReport{Findings: status.Findings, Text: fmt.Sprintf("%s leads %s", status.Leader, counted(len(status.Members), "node"))}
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
		report.Code, report.Text = checkNotReached, err.Error()
	}
	report.State = checkStates[report.Code]
	// Nagios treats everything after a "|" as performance data.
	report.Text = strings.ReplaceAll(report.Text, "|", "/")
	return report
}
