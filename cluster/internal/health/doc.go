// Package health derives findings from a cluster status: problems that need an operator's
// attention, each with a severity and advice on what to do next.
//
// A [Checker] does no I/O. The node collects the status of every member, and the checker compares
// it with fixed thresholds for quorum, replication lag, disk latency, memory, clock skew, versions,
// credential expiry, backups and lost writes. [Growth] forecasts when the state will reach its
// quota.
//
// Findings are computed on the server so that the CLI, the console and every other client show the
// same ones. The trade-off is that they reflect the view of one node at one moment, and that most
// thresholds are not configurable. Alerts that need history belong on the metrics.
package health
