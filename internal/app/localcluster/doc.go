// Package localcluster runs a cluster of `holdfast serve` processes on free loopback ports, each
// with its own data directory, and can start, kill, pause, resume and restart them. Chaos testing,
// the end-to-end tests and the demo all use it, so it does not import package testing.
//
// It signals only processes that it started, by process ID. On Linux the kernel kills the nodes
// when the parent exits for any reason; elsewhere [Cluster.Close] must be called.
package localcluster
