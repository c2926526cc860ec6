package main

import (
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// node is one member and a connection to it.
type node struct {
	*testproc.Member
	conn *grpc.ClientConn
}

// stop sends SIGTERM, and kills the process if that takes too long, like an
// init system.
func (n *node) stop() {
	if err := n.Stop(20 * time.Second); err != nil {
		n.Kill()
	}
}

// exitMessage returns the part of the log that says best why the process ended.
func (n *node) exitMessage() string {
	words := strings.ReplaceAll(n.LastLines(2), "\n", "; ")
	if len(words) > 400 {
		return words[:400] + "…"
	}
	return words
}

// callTimeout is the timeout of a request to a node.
const callTimeout = 2 * time.Second

// put writes one key. It returns nil if the write was acknowledged.
func (n *node) put(ctx context.Context, key, value string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err := pb.NewKVClient(n.conn).Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
	return err
}

// keys returns all keys and values of the node. A serializable read may return
// old ones.
func (n *node) keys(ctx context.Context, serializable bool) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := pb.NewKVClient(n.conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: serializable})
	if err != nil {
		return nil, err
	}
	m := map[string]string{}
	for _, kv := range r.Kvs {
		m[string(kv.Key)] = string(kv.Value)
	}
	return m, nil
}

// clusterID returns the ID of the cluster that the node reports, or 0 if it is in
// none.
func (n *node) clusterID(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := pb.NewMaintenanceClient(n.conn).Status(ctx, &pb.StatusRequest{})
	return r.GetHeader().GetClusterId(), err
}
