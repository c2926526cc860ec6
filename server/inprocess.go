package server

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// InProcess is the endpoint for clients that use [Server.DialOptions]. Both etcd's client and
// [grpc.NewClient] accept it.
const InProcess = "passthrough:///" + inProcessAddr

const inProcessAddr = "in-process"

// inProcessBuffer is the size in bytes of the buffer of an in-process connection, in each direction.
const inProcessBuffer = 256 << 10

// DialOptions returns the options with which a gRPC client reaches this server without a socket:
//
//	client, err := clientv3.New(clientv3.Config{Endpoints: []string{server.InProcess}, DialOptions: s.DialOptions()})
//
// Authentication and limits apply as to any other client. TLS does not apply, and the connection has no
// certificate: while authentication is enabled, the client needs a user and a password.
//
// The client reaches only this server, and only at the endpoint [InProcess], so it must not sync its
// endpoints with the member list. After the server has stopped, requests fail or wait until their
// contexts end. A restarted server needs a new client.
func (s *Server) DialOptions() []grpc.DialOption {
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		// Refuse other addresses, rather than connect them to this server. Otherwise a call such as Defragment that is
		// meant for another member would run on this one.
		if addr != InProcess && addr != inProcessAddr {
			return nil, fmt.Errorf("muster: an in-process client can't reach %s; its only endpoint is server.InProcess", addr)
		}
		c, err := s.local.Dial(ctx)
		if err != nil && ctx.Err() == nil {
			err = muster.ErrStopped
		}
		return c, err
	}
	return []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials())}
}

// Node wraps the server's [muster.Node] and disables Propose. Stopping the node stops the server.
// [muster.Node.Lead] doesn't fence etcd client requests, which may still succeed after leadership is lost.
type Node struct{ *muster.Node }

// Node returns the server's node.
func (s *Server) Node() Node { return Node{s.library} }

// Propose returns [muster.ErrRefused]. The state machine is the server's store, and a command that it does
// not know would stop every member. Use a client to write keys; see [Server.DialOptions].
func (Node) Propose(context.Context, []byte) (statemachine.Result, error) {
	return nil, fmt.Errorf("%w: the node of a server takes no commands from the program; write keys with a client", muster.ErrRefused)
}
