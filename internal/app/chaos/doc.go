// Package chaos implements `holdfast break`: it runs a user's worker against real nodes, injects
// faults, and checks the recorded history. See docs/guides/chaos-testing.md for usage and ADR 0030
// for the design.
//
// A run consists of rounds with the same jobs. The first round is the fault-free baseline.
//
//	submit ─┐             ┌─► n1 ─┐ reports of calls
//	worker ─┼─► proxy ────┼─► n2 ─┼────────────────┐
//	worker ─┤             └─► n3 ─┘                ▼
//	        └─ payments, reports of handlers ─► history ─► checker ─► Verdict
//
// With [Options.Locks] there are no jobs. The faults aim at the holders of locks, and a fenced store
// replaces the payment service: see the files whose names begin with lock.
//
// Fault injection requires Unix signals. The rest of the package builds on every platform.
package chaos
