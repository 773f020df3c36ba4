// Package hosts gives nodes host names whose IP addresses can change. Each address is a loopback
// address that relays to the node. Nodes and clients resolve the names from files, so no DNS query
// leaves a process.
package hosts
