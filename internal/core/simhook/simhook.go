// Package simhook has the parameters that a simulation replaces, before any node or client starts. A run
// repeats from its seed only if nothing about the real host enters a message.
package simhook

import "os"

var (
	// Root is the directory that has proc and sys, which describe this process and its memory.
	Root = "/"
	// Hostname returns the name that a worker reports.
	Hostname = os.Hostname
	// Applying is called before a node applies a log entry.
	Applying = func(nodeID string, index, term uint64, data []byte) {}
)
