// Package run orchestrates one run: it starts real node processes behind a network that can be
// partitioned, runs a workload while nemeses inject faults, and checks the resulting history.
package run
