package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

// The exit codes of cluster check are those that monitors expect.
const (
	checkWell       = 0
	checkWarning    = 1
	checkCritical   = 2
	checkNotReached = 3
)

// checkPath is the command. Wrong usage of it is no critical state of the cluster.
const checkPath = "holdfast cluster check"

var checkWords = map[int]string{checkWell: "OK", checkWarning: "WARNING", checkCritical: "CRITICAL", checkNotReached: "UNKNOWN"}

// checkReport is the answer for a monitor.
type checkReport struct {
	// Code is the exit code, State the word for it.
	Code  int    `json:"code"`
	State string `json:"state"`
	Text  string `json:"text"`
	// Findings are those of cluster status.
	Findings []registry.Finding `json:"findings,omitempty"`
}

func (a *app) clusterCheck() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Say in one line whether somebody has to look, for monitors",
		Long: `Says in one line whether somebody has to look at the cluster. The exit codes are those
that Nagios, Icinga and the like expect: 0 well, 1 a warning, 2 critical, 3 no node was
reached or answered. Notices of "cluster status" do not count.

The role observer is enough.`,
		Example: "  holdfast cluster check\n  holdfast cluster check --addrs 10.0.0.1:7400,10.0.0.2:7400 --timeout 5s --output json",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var status registry.ClusterStatus
		err := a.calls(func(ctx context.Context, s server, _ []string) (err error) {
			status, err = s.ClusterStatus(ctx)
			return err
		})(cmd, args)
		report := checked(status, err)
		if err := a.emit(report, func(t *table) { t.row(report.State + ": " + report.Text) }); err != nil {
			return err
		}
		if report.Code != checkWell {
			return commandEnded{report.Code}
		}
		return nil
	}
	return cmd
}

// checked judges a status, or the reason why there is none.
func checked(status registry.ClusterStatus, err error) checkReport {
	report := checkReport{Findings: status.Findings, Text: fmt.Sprintf("%s leads %s", status.Leader, counted(len(status.Members), "node"))}
	var texts []string
	for _, f := range status.Findings {
		code := checkWell
		switch f.Severity {
		case registry.SeverityCritical:
			code = checkCritical
		case registry.SeverityWarning:
			code = checkWarning
		}
		if code != checkWell {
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
	report.State = checkWords[report.Code]
	// Behind a "|" monitors expect numbers.
	report.Text = strings.ReplaceAll(report.Text, "|", "/")
	return report
}
