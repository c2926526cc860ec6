// Package transport exchanges Raft messages, requests and snapshots between nodes. It
// does not interpret them, and it may lose messages.
//
// Every connection starts with a [wire.Hello] from each side. [Handler.Check] accepts or
// refuses the peer before anything else is read. The Hello of the dialler states the
// purpose of the connection:
//
//   - control: one request and one response ([Transport.Call]).
//   - messages: frames of Raft messages from the dialler to the acceptor
//     ([Transport.Send]). Each node dials each of its peers, so there are two such
//     connections between two members.
//   - questions: requests of the program that embeds muster, and their responses
//     ([Transport.Ask]).
//   - snapshot: a connection for package snapshot ([Transport.OpenSnapshot]).
//   - callback: a spare connection to a witness, which the witness later uses for one of
//     the purposes above instead of dialling ([Transport.SetWitnesses]).
//
// # Invariants
//
//   - Messages arrive in the order in which they were sent, each at most once. If a
//     connection breaks, the messages in flight are lost.
//   - Both sides notice within idleTimeout that the other one is silent. To
//     show that they are alive, idle diallers and all acceptors send empty frames.
//   - A broken connection for messages is dialled again at once, and then at short
//     intervals. [Config.OnLink] thus learns soon whether the peer has crashed.
//   - No lock is held during I/O or a call of the Handler.
//
// The same code runs on [TCP] and on [Memory], a network for tests.
package transport
