// Package jobs is the job engine: what the options of a job mean, what state it is in, and what
// happens next to its waits, backoffs and attempts.
//
// Decisions are functions of the job's record, its [journal.Journal], a request and the time. Package
// work calls them in a Go worker, and package jobapi on the leader for workers in other languages, so
// both follow one set of rules. The callers own the clock, the lease and the retries. The few
// functions that read or write do so through the interfaces of package registry.
package jobs
