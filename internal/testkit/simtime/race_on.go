//go:build race

package simtime

// Enabled reports whether [Test] simulates time.
const Enabled = false
