// Package demo implements "holdfast demo", a short failover scenario that runs on real processes.
//
// [Run] starts a three-node cluster and three workers, submits jobs, kills the leader and then a
// worker, and checks the guarantees that those failures exercise: leases and acknowledged writes
// survive the failover, an interrupted job is taken over under a higher fencing token, the stale
// worker is fenced, every job completes once, and the replicas converge.
//
// Nodes and workers are child processes of the current binary, which must therefore be holdfast.
// Each worker is started as "demo --worker NAME --addrs ADDRS" and calls [RunWorker].
//
// The scenario relies on Unix process control. On other systems this package is empty.
package demo
