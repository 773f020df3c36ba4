// Package simtest runs whole nodes, clients and workers in simulated time, under faults.
//
// Everything runs inside one [testing/synctest] bubble, whose clock jumps ahead whenever all
// goroutines are blocked. Raft, gRPC, TLS and the files are real; only the network is in memory.
//
// A run repeats from its seed only if `jepsen simulate` has built it, with an overlay of Go's runtime.
// See docs/design/simulated-time.md.
package simtest
