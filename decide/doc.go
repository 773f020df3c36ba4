// Package decide is the request handling layer in front of the state machine. It validates a
// request, turns it into a command for the log, and turns the command's result into the response.
//
// Work that is nondeterministic or depends on libraries (payload schemas, hashes, selectors, random
// tokens) is done here, once, on the leader, and the results go into the command. Replicas with
// different library versions therefore cannot diverge. The command also names the generation
// ("life") of the process that it was decided for. If the state machine finds a different one, it
// changes nothing and the request is decided again, as in optimistic concurrency control.
//
// A rejection that depends on the state also travels in the command, and the state machine decides
// whether it still applies. So no rejection is based on a state older than an acknowledged write,
// and none needs a read barrier. Only InvalidArgument and TooLarge errors that depend on the
// request alone are returned immediately.
//
// [Registry.AcquireLock] does not propose its claim. It passes the claim to the log's queue for that
// lock, and the log proposes it when the waiter's turn has come.
//
// [Registry] runs on top of a [Log]. Package cluster provides a replicated one, and package
// registry/memory an in-memory one.
package decide
