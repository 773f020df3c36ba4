// Package registry defines the words of Holdfast: the types of a process
// registry, the interfaces with its calls, and the error catalogue.
//
// A process is background work that must not be forgotten: an agent run, a job,
// a tool call. The registry stores its registration, its events, the wakes that
// they cause, the grants that let sessions use it, and the lease of its single
// owner.
//
// Its comments cite docs/reference/spec.md, the contract.
package registry
