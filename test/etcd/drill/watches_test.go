package drill

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// watchQuietly watches a new key at a member that the next fault spares. The returned function puts that key. The watch
// must get it, unless the member has fallen so far behind that it has sent its clients away or needed a snapshot.
func (d *drill) watchQuietly(m *member) (check func()) {
	key, conn := fmt.Sprint("quiet/", d.writers.count()), d.writers.conns[m]
	ctx, cancel := context.WithCancel(d.t.Context())
	var stream pb.Watch_WatchClient
	d.await(m.Name+" creates a watch", func(context.Context) (err error) {
		if stream, err = pb.NewWatchClient(conn).Watch(ctx); err == nil {
			create := &pb.WatchCreateRequest{Key: []byte(key)}
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv returns the error
			_, err = stream.Recv()
		}
		return err
	})
	return func() {
		defer cancel()
		d.await("the watched key is put", func(ctx context.Context) error {
			absent := &pb.Compare{Key: []byte(key), Target: pb.Compare_VERSION} // an earlier attempt may have succeeded
			put := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(valueOf(key))}}
			_, err := pb.NewKVClient(conn).Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{absent}, Success: []*pb.RequestOp{{Request: put}}})
			return err
		})
		defer time.AfterFunc(system.Patience, cancel).Stop()
		resp, err := stream.Recv()
		for err == nil && !resp.Canceled && len(resp.Events) == 0 { // a progress notification
			resp, err = stream.Recv()
		}
		sentAway := status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), "can't serve now")
		if len(resp.GetEvents()) == 0 && !sentAway && !(resp.GetCompactRevision() != 0 && d.installedSnapshot(m)) {
			d.t.Fatalf("the quiet watch at %s has got %v, and the error %v", m.Name, resp, err)
		}
	}
}

// installedSnapshot reports whether m has installed a snapshot since its start.
func (d *drill) installedSnapshot(m *member) bool {
	var events json.RawMessage
	d.await(m.Name+" lists its events", func(ctx context.Context) error { return m.get(ctx, "/v1/events", &events) })
	return strings.Contains(string(events), event.SnapshotInstalled{}.Kind())
}
