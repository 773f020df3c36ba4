// Package chaos is `holdfast break`: it runs a user's worker beside real nodes, injects faults, and
// judges the result. docs/guides/chaos-testing.md is the manual, and ADR 0030 has the reasons.
//
// A run is rounds with the same jobs, and the first has no faults:
//
//	submit ─┐             ┌─► n1 ─┐ reports of calls
//	worker ─┼─► proxy ────┼─► n2 ─┼────────────────┐
//	worker ─┤             └─► n3 ─┘                ▼
//	        └─ payments, reports of handlers ─► history ─► judge ─► Verdict
//
// Faults need the signals of a Unix. The other files build everywhere.
package chaos
