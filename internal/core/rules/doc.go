// Package rules has what a registry decides by, besides the types: which
// arguments are valid, what events cause, and by which hashes two values are
// the same. Callers of a registry need none of it.
//
// Everything here is a pure function: the state machine uses some of them.
package rules
