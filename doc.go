// Package muster replicates a state machine over a cluster. The cluster forms by itself,
// adds and replaces members by itself, and explains what it waits for.
//
// If your state is a Go value, begin with [github.com/musterhq/muster/typed], which does the encoding,
// locking and retrying. Otherwise implement a [statemachine.Memory] or a [statemachine.Machine], and
// start a node in each process, with the same seeds. docs/library/README.md is the guide.
//
//	node, err := muster.Start(ctx, muster.Config{
//		Name:       "a",
//		DataDir:    "/var/lib/counter",
//		PeerListen: "10.0.0.1:2380",
//		Seeds:      []string{"10.0.0.1:2380", "10.0.0.2:2380", "10.0.0.3:2380"},
//		Token:      os.Getenv("COUNTER_TOKEN"), // from NewToken; the same on all members
//	}, statemachine.InMemory(&counter))
//
// # Start here
//
// Most programs need only these twenty names:
//
//   - [Start] takes a [Config] and returns a [Node]. [Node.Ready] waits for the cluster.
//   - [Node.Propose] changes the state, on any member. After [ErrUnknownOutcome], the command may have been applied.
//   - [Node.ReadIndex] makes the next read of the state linearizable.
//   - [Node.Lead] runs work that only the leader may do.
//   - [Node.Status] shows the leader and the members. [Node.Why] explains what they wait for.
//   - [Node.Stop] stops a node gracefully, and [Node.Close] at once. [Node.Leave] removes it from the cluster.
//   - [Node.Done] and [Node.Err] report that a node has stopped, and why.
//   - [NewToken] returns a secret that protects the connections between members.
//   - [Node.Backup] writes a snapshot file. [RestoreFrom], with [RestoreOptions], restores it for a new cluster.
//   - [Node.RequireVersion] enables new commands after a rolling upgrade.
//
// # Errors and concurrency
//
// A call that changes the cluster or its state has one of three outcomes: it happened (the
// error is nil), it is unknown whether it happened ([ErrUnknownOutcome]), or it did not
// happen (any other error). An error that a context has caused also matches the context's error.
// A call whose context has already ended changes nothing.
//
// If a call gives up waiting for a cluster, a leader or a quorum, its error is a [*WaitError] that says why.
//
// Everything exported here is safe for concurrent use.
//
// # For special needs
//
// The comments on [Config] and [Node] group their fields and methods in the same way.
//
//   - Requests between members: [RequestMux], [RequestHandler], [AnswerError].
//   - Tokens and certificates: [Authority], [PeerTLS], [ParseToken], [NewWitnessToken].
//   - A lost majority: [Inspect], then [Recover] or its short form [ForceNew]. [Rejoin] brings back
//     a member that the recovery has left behind.
//   - A directory that is too damaged to start: [OpenRemains].
//   - A new cluster from a state that is not in a snapshot file: [RestoreOptions.Import], [ImportedState].
//   - Another transport than TCP: [Network].
//   - Commands that free a full disk: [WithReserve].
//   - The reason for a refusal: [RefusedError].
//   - The release of muster: [Version].
package muster
