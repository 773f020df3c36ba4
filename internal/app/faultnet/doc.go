// Package faultnet injects network faults between the nodes of a cluster under test, and between
// the nodes and their clients. Faults can be switched on and off at run time.
//
// [Proxy] implements [Network] as an unprivileged TCP proxy in front of each node. It identifies the
// dialer from the TLS ClientHello, and can partition, delay, throttle and reset connections.
//
// A fault applies to a [Link], which has a direction, so partitions can be asymmetric.
package faultnet
