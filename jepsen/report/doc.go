// Package report renders a run as one self-contained HTML page: the verdicts, and a timeline of
// faults, leaders, latency, throughput and lease holders, followed by error counts.
package report
