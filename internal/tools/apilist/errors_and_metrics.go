package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// errorLines lists the error catalog.
func errorLines() ([]string, error) {
	var lines []string
	for _, info := range registry.Codes() {
		outcome := "outcome unknown"
		if info.Definite {
			outcome = "definite"
		}
		lines = append(lines, fmt.Sprintf("%s = %d, %s, gRPC %s", info.Name, info.Code, outcome, wire.GRPCCode(info.Code)))
		for field := range strings.SplitSeq(info.Fields, ", ") {
			if field != "" {
				lines = append(lines, info.Name+" has "+field)
			}
		}
	}
	return lines, nil
}

var metricRow = regexp.MustCompile("(?m)^\\| `(holdfast_[a-z_]+)` \\| (\\w+) \\| ([a-z, ]*?) ?\\|")

// metricLines lists the metrics from their reference page, which a test checks against running
// nodes.
func metricLines() ([]string, error) {
	text, err := os.ReadFile("docs/reference/metrics.md")
	var lines []string
	for _, row := range metricRow.FindAllStringSubmatch(string(text), -1) {
		lines = append(lines, fmt.Sprintf("%s %s {%s}", row[1], row[2], row[3]))
	}
	return lines, err
}
