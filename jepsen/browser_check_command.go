package main

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/jepsen/report"
	"github.com/holdfast-registry/holdfast/jepsen/run"
)

func lookCommand() *cobra.Command {
	var browser string
	cmd := &cobra.Command{
		Use:   "look DIR",
		Short: "Verify that a saved report renders in a browser",
		Long: `Opens the report of a saved run in a headless browser, verifies that it renders
completely and without errors, and saves a screenshot as report.png in DIR.
Requires Chromium or Chrome.`,
		Example: "  go run ./jepsen run --time 30s --dir /tmp/run --keep && go run ./jepsen look /tmp/run",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&browser, "browser", "", "path to the browser (default: the first one found on PATH)")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if browser == "" {
			if browser, err = report.FindBrowser(); err != nil {
				return err
			}
		}
		picture, err := filepath.Abs(filepath.Join(args[0], "report.png"))
		if err != nil {
			return err
		}
		if err := report.Look(cmd.Context(), browser, filepath.Join(args[0], run.ReportFile), picture); err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "the report renders correctly; screenshot: %s\n", picture)
		return err
	}
	return cmd
}
