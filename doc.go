// Package muster replicates a state machine over a cluster. The cluster forms by itself,
// adds and replaces members by itself, and explains what it waits for.
//
// A program implements a [statemachine.Machine] (or a [statemachine.Memory]) and calls
// [Start] in each of its processes with the same seeds. It changes the state with
// [Node.Propose], and reads it after [Node.ReadIndex]:
//
//	node, err := muster.Start(ctx, muster.Config{
//		Name:       "a",
//		DataDir:    "/var/lib/counter",
//		PeerListen: "10.0.0.1:2380",
//		Seeds:      []string{"10.0.0.1:2380", "10.0.0.2:2380", "10.0.0.3:2380"},
//	}, statemachine.InMemory(&counter))
//
// Package typed does the encoding, locking and retrying for a state that is a Go value, and is the
// best start for most programs. docs/library.md is the guide.
//
// Work that only the leader may do runs in [Node.Lead]. Members send each other requests with
// [Node.Ask] and [RequestMux].
//
// Everything exported here is safe for concurrent use.
//
// A call that changes the cluster or its state has one of three outcomes: it happened (the
// error is nil), it is unknown whether it happened ([ErrUnknownOutcome]), or it did not
// happen (any other error). An error that a context has caused also matches the context's error.
// A call whose context has already ended changes nothing.
package muster
