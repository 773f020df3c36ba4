// Package workload generates the client operations of a run. Clients call the registry as an
// application would, contend with each other, and attempt calls that must be rejected. Every call
// is recorded in the history.
//
// The run's seed determines each client's calls, but not how the calls of different clients
// interleave.
package workload
