// Package rules holds the registry's domain logic: argument validation, the effects of events, and
// the hashes that define equality. Clients of a registry do not need it.
//
// Its functions are pure, because the state machine calls some of them.
package rules
