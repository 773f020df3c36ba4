// Package embedded runs a Holdfast node inside a Go program, which then needs no separate server.
//
//	n, err := embedded.Start(ctx, embedded.Config{DataDir: "data"})
//	if err != nil {
//		return err
//	}
//	defer n.Close()
//	w := work.NewWorker(n.Client())
//
// This is the node of `holdfast serve`, with the same data directory and protocol. With [Config.Peers],
// three copies of a program form a cluster. Embedded and separate nodes can be members of one cluster.
//
// # Side effects
//
// The package installs no signal handler, never exits, and leaves the garbage collector and the global
// logger, tracer and Prometheus registry alone. It reads no HOLDFAST_* setting from the environment.
//
// Besides those of package client, importing it has one side effect: Prometheus's library imports
// [expvar], which registers /debug/vars on [net/http.DefaultServeMux]. That page shows the command line,
// so serve your own mux to the public.
package embedded
