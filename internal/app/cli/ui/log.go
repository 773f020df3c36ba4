package ui

import (
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/registry"
)

// Log returns the log that --log-level and --log-format describe.
func (term *Terminal) Log(byDefault slog.Level) *node.Log {
	level, given := node.LogLevels[term.LogLevel]
	if !given {
		level = byDefault
	}
	return node.NewLog(term.Stderr, level, term.LogFormat == FormatJSON)
}

// WarnOfSetting logs a setting that looks mistyped, but that a node with data depends on.
func (term *Terminal) WarnOfSetting(cmd *cobra.Command, problem *registry.Error) {
	// With --output json, callers of other commands parse stderr as a single object.
	if term.Format == FormatText || cmd.Name() == "serve" {
		term.Log(slog.LevelWarn).Logger().Warn("setting looks mistyped; using it as written", "problem", problem.Message)
	}
}
