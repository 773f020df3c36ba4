// Package watchhub notifies watchers of changes to the replicated state, without ever blocking the
// state machine on a watcher.
//
// The state machine publishes the changes of each applied entry to a bounded ring buffer. Change
// feeds read the buffer by revision with [Hub.After]. Watchers of a single process register a
// callback with [Hub.Follow], which a separate goroutine invokes. A notification carries no data:
// it means that something may have changed, and the watcher reads the state to find out what.
//
// Publishing therefore costs one copy of the entry's changes, however many watchers there are, and
// memory use does not depend on the slowest of them. In exchange, a feed that falls out of the
// buffer has to list the state again, and watchers must tolerate spurious wakeups.
package watchhub
