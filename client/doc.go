// Package client is the Go client for a Holdfast cluster. It provides the registry's calls with
// leader discovery, failover and retries, leases with fencing tokens, distributed locks, and
// watches. To submit and run jobs, use package [github.com/holdfast-registry/holdfast/work], which
// is built on it.
//
// Create a [Client] with [Dial], share it between goroutines, and close it when done:
//
//	c, err := client.Dial([]string{"n1:7400", "n2:7400", "n3:7400"})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	record, err := c.GetProcess(ctx, "job-1")
//	if errors.Is(err, registry.ErrNotFound) {
//		…
//	}
//
// Client implements [registry.Registry] and [registry.Admin], so code written against those
// interfaces runs unchanged on a cluster and on the in-memory registry.
//
// # Leader discovery and failover
//
// Any node accepts any call, and every response names the leader. The client sends writes and
// linearizable reads directly to the leader. If it cannot connect to the leader, for example behind
// NAT, it calls one of the addresses given to [Dial], and that node forwards the call. If that node
// does not respond, the client fails over to the next address. When it comes back to an address
// that has just failed, it opens a new connection, so an address may be that of a load balancer.
//
// Names are looked up for every connection. The client also learns the addresses of all members,
// and uses them once the given ones have failed, so it follows a cluster whose nodes are replaced.
//
// The client does not wait for a timeout if its node freezes or is cut off. When a connection has
// been silent for half a second, or three seconds under a long poll or a watch, it probes the node
// with the call DurabilityTier. If that gets no response either, and another node knows another
// leader, the client repeats its calls there. A call that is not safe to repeat keeps waiting.
//
// Stale reads and node-local calls, such as [Client.TakeSnapshot], [Client.Diagnose] and
// [Client.SetLogLevel], are served by the node that receives them. To target one node, dial only
// its address. If a running client cannot connect to that node any more, another member serves its
// stale reads and [Client.ClusterStatus].
//
// # TLS and authentication
//
// If the cluster uses TLS, the client needs the certificate of its CA, and must authenticate with
// either a client certificate (mTLS) or a bearer token:
//
//	c, err := client.Dial(addrs, client.WithTLS(client.TLSFiles{CA: "ca.pem", Cert: "mail.pem", Key: "mail-key.pem"}))
//	c, err := client.Dial(addrs, client.WithTLS(client.TLSFiles{CA: "ca.pem"}), client.WithTokenFile("token"))
//
// The files are reloaded when they change. [WithEnvironment] reads these settings from the same
// environment variables as the holdfast CLI.
//
// # Retries and exactly-once writes
//
// The client opens a client session and tags its writes with request IDs. The cluster applies a
// tagged write once, however often it is sent, so the client can retry after a lost response and
// get the original result. A write fails with [registry.ErrOutcomeUnknown] only if no attempt gets
// a response before the context is done or the retry timeout passes: see [WithRetryTimeout]. Reads
// are retried too. Retries use exponential backoff with jitter.
//
// With [WithoutSessions], a write is retried only after a transient error that proves it was not
// applied: NotLeader, NoLeader, Overloaded, or a connection that failed before anything was sent. A
// write that was sent and got no response fails with OutcomeUnknown.
// [Client.PruneTerminalProcesses] and the methods of [registry.Admin] always behave this way.
//
// An application that must learn the outcome of a write after its own crash opens a session with
// [Client.OpenSession], persists the session ID, tags the write with [registry.WithSession], and
// later calls [Client.SettleWrite]. A session expires after 15 minutes without a write.
//
// # Leases and fencing tokens
//
// A lease is a distributed lock on a process, with a TTL and a fencing token. [Client.Claim]
// acquires it and returns a [Lease] handle that renews it in the background, by default every third
// of the TTL:
//
//	lease, err := c.Claim(ctx, "job-1", client.LocalOwner("worker-1"), 30*time.Second)
//	if err != nil {
//		return err // a *client.BusyError names the holder
//	}
//	defer lease.Release(ctx)
//	… work under lease.Context(), and write through lease …
//
// Claim does not wait, and lets the same owner in again. For mutual exclusion, also between
// goroutines, use [Lock], which returns the same kind of handle.
//
// The handle must stop trusting the lease before the cluster can grant it to another owner. The
// cluster starts the TTL when it handles the request. The handle cannot know that moment, so it
// conservatively counts from when the request was first sent:
//
//	sent     response                    canceled   trust ends   others may claim
//	 ├──────────┼───────────────────────────┼────────────┼────────────┤
//	 │                                      │ stop time  │   margin   │
//	 ├─────────────────────────── TTL ────────────────────────────────┤
//
// Each successful renewal restarts this trust window from when the renewal was sent. A failed
// renewal is retried after a short backoff. If none succeeds, the handle first cancels
// [Lease.Context]. Writes are still allowed during the stop time; after that, the handle rejects
// them. If the cluster responds that the lease has expired or has another owner, all of this
// happens immediately. So it does if a known address reaches another cluster, as after a restore,
// and none reaches the lease's own.
//
// The handle uses the boot clock (CLOCK_BOOTTIME on Linux), which cannot be set and keeps running
// while the process is paused or the machine is suspended. The first write or [Lease.Err] after a
// pause therefore detects an expired lease. Timers do not run during a suspend, so the context is
// canceled up to a second after the machine resumes. The default margin tolerates clock drift of up
// to 5 percent.
//
// The clock can miss time on systems other than Linux, and in a virtual machine that the hypervisor
// pauses. A process can also stall between checking the clock and writing. In all these cases
// fencing keeps the registry safe, because the cluster checks the fencing token on every write. An
// external resource must check the token too, with [Client.CheckFence].
//
// A handle is finished when the lease is lost, when [Lease.Release] releases it, or when
// [Lease.Close] or [Client.Close] leaves it to expire. To resume work, claim again. The same owner
// and incarnation get a live lease back with the same tokens, even after a restart. If a program has
// several handles of one lease, a release through one of them first ends the others.
//
// [LocalOwner] returns an identity that lets other processes on the same host detect that the owner
// has died. [ClaimOrReclaim] uses it to take over from a crashed owner immediately; claimants on
// other hosts must wait for the lease to expire.
//
// # Locks, semaphores and leader election
//
// [Lock] waits for the lease of a named lock, first come first served, and creates the lock on first
// use. The cluster deletes a lock that has been free for 10 s, so each order or customer can have its
// own. [WithMaxWait] limits the wait, and [WithSlots] makes the lock a semaphore.
//
// [ObserveLocks] follows the holders of one lock or of all with a prefix. With [WithOwnerName], that
// yields the address of an elected leader, or those of a group's members.
//
// # Watches
//
// [Client.AwaitTerminal] waits for a process to finish, and [Client.AwaitEvent] for one event.
// [Client.WatchEvents] streams the events of a process, and [Client.WatchChanges] reports which
// processes have changed. Only the context limits how long they wait.
//
// Any node can serve a watch. If it fails, the watch resumes from its cursor on another node, so no
// event is lost, duplicated or reordered. All event watches of a client share one stream and two
// goroutines. Watches apply backpressure: each buffers at most two pages, and the cluster sends
// more as they are read.
//
// # Environment variables
//
// [Dial] reads HOLDFAST_ADDRS and the variables of [WithEnvironment] only if it gets no addresses.
// Two others always apply, and Dial names them in the log of [WithLogger] if they are set:
//   - HTTPS_PROXY: gRPC connects through this proxy, except to loopback addresses and the hosts in
//     NO_PROXY. To ignore it, pass [grpc.WithNoProxy] to [WithDialOptions].
//   - HOLDFAST_MACHINE: part of the host ID of [LocalOwner], so that tests can simulate machines.
//
// gRPC also reads its own GRPC_* variables.
//
// # Side effects of importing this package
//
// gRPC imports golang.org/x/net/trace, which registers /debug/requests and /debug/events on
// [net/http.DefaultServeMux]. These pages are open to requests from loopback addresses, which
// includes a reverse proxy on the same host. Registering a pattern that conflicts with them, such
// as "POST /", panics. To avoid both, use your own [net/http.ServeMux], or build with -tags
// grpcnotrace.
//
// The protobuf package holdfast.v1 is added to protobuf's global registry. Linking a second copy
// of the generated code panics at startup, so import
// [github.com/holdfast-registry/holdfast/transport/pb] instead of generating your own.
//
// # Errors
//
// Every error except [*BusyError] is a [*registry.Error]. Match it with [errors.Is] and the
// sentinels of package registry: the code NotFound in these docs is [registry.ErrNotFound], and so
// on. [registry.IsDefinite] reports whether a failed write is known not to have been applied.
//
// If a call got no response because its context was done, the error also matches [context.Canceled]
// or [context.DeadlineExceeded]. If a [Lease] rejects a call locally, the error also matches
// [ErrLeaseLost] or [ErrLeaseClosed]. Watches, [Lock] and [ObserveLocks] return the context's
// error if it is done first.
package client
