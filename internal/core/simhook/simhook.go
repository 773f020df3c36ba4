// Package simhook has the parameters that a simulation replaces, before any node or client starts. A run
// repeats from its seed only if nothing about the real host enters a message.
package simhook

import "os"

var (
	// Root is the directory that has proc and sys, which describe this process and its memory.
	Root = "/"
	// Hostname returns the name that a worker or the holder of a lock reports.
	Hostname = os.Hostname
	// Applying is called before a node applies a log entry.
	Applying = func(nodeID string, index, term uint64, data []byte) {}
	// Write calls write, which stores the named data at a path in a node's data directory. A simulation
	// may stall or crash the node before or after that.
	Write = func(path, name string, write func() error) error { return write() }
)
