// Package transport is the network layer of a Holdfast node: its gRPC servers, the Raft stream
// layer, and the connections between nodes. It knows nothing of the Raft state, which it reaches
// through [Backend], [NodeBackend] and [WatchBackend]. Applications use package client instead.
//
// A [Listener] multiplexes three kinds of traffic on one TCP address: gRPC from clients, gRPC
// from other nodes, and Raft ([RaftStream]). Connections between nodes always use mTLS, and start
// with a preface in which both sides prove their identity.
//
// A node runs two instances of [Server]. The public one authenticates and authorizes clients,
// enforces [Limits], serves watches, and forwards calls to the leader. The internal one receives
// forwarded calls and the node-to-node RPCs that [Peers] makes. [Server.Drain] shuts either down
// gracefully.
package transport
