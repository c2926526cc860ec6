// Package sharedport lets several Raft groups in one process share one peer port.
//
// A group is an ordinary muster cluster with its own log, data directory, membership and leader. A program that
// shards its data calls [Listen] once, and then starts one node for each group:
//
//	port, err := sharedport.Listen("10.0.0.1:2380")
//	…
//	cfg := port.Config("shard-7", muster.Config{DataDir: "data/shard-7", Seeds: seeds, Token: token})
//	node, err := muster.Start(ctx, cfg, machine)
//
// Nodes may be started and closed at any time. A node reaches only the nodes of the group with the same name. If a
// process doesn't run that group, the connection is refused, and [muster.Node.Why] says so.
//
// All members of a group must use a shared port, or none. Each group has its own connections, and so its own
// Token, JoinToken and PeerTLS. Outside loopback it needs one of them, as on a port of its own. The name of the group is
// sent before TLS begins: it is neither secret nor authenticated.
package sharedport
