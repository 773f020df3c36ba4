// Package check verifies a history against Holdfast's guarantees.
//
// The model checker (model_*.go) sorts all responses by revision, replays them against the
// reference model in internal/testkit/model, and compares each with the model's. Porcupine
// (porcupine*.go) checks registers and leases for linearizability without trusting revisions. The
// other checkers verify invariants directly, without the model, so that each can catch what another
// misses.
//
// An operation is known if the state machine responded to it, and unknown if its outcome is
// indeterminate, like Jepsen's :info: it may or may not have taken effect.
//
// Checking is separate from running, so that checkers can be tested on synthetic histories and a
// saved history can be checked again.
package check
