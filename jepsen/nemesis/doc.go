// Package nemesis injects faults into a cluster: process kills and pauses, network partitions,
// clock skew, disk failures, upgrades and more. Each [Nemesis] generates faults from the run's
// seed, and each [Fault] has a description, a begin and an end.
//
// [World.Heal] heals the whole cluster after every fault, whatever the fault was, so concurrent
// faults need not know about each other.
package nemesis
