// Package history records and reads the history of a run: every client operation with its
// timestamps, response and metadata, every item received on a stream, and every injected fault. It
// is written during the run, so that it survives a killed harness, and can be read back for
// checking.
//
// Operations are those of internal/testkit/model, which the checkers replay. Timestamps are
// nanoseconds since the start of the run, on the harness's monotonic clock.
package history
