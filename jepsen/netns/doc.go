// Package netns is a fault network that puts each node in its own network namespace on a bridge. Unlike
// a proxy, it loses packets. It needs root on Linux, and supports only partitions.
package netns
