package differential

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/coder/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// TestWatchesGetOneResponseForEachRevision watches concurrent writes at every member. There are too few of them to
// overflow etcd's queue, so no watch may count as lagging.
func TestWatchesGetOneResponseForEachRevision(t *testing.T) {
	const writers, puts, watchesOfStream = 8, 5, 3
	for _, kind := range system.Kinds() {
		t.Run(kind.Name, func(t *testing.T) {
			members := system.Start(t, kind, 3).Members
			ctx, cancel := context.WithTimeout(t.Context(), system.Patience)
			defer cancel()
			var group sync.WaitGroup
			defer group.Wait()
			var kv pb.KVClient
			for _, m := range members {
				conn, err := grpc.NewClient("passthrough:///"+m.Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { conn.Close() })
				kv = pb.NewKVClient(conn)
				for name, w := range map[string]struct {
					next    func() (*pb.WatchResponse, error)
					watches int
				}{
					"gRPC":      {watchByGRPC(ctx, t, conn, watchesOfStream), watchesOfStream},
					"JSON":      {watchByJSON(ctx, t, m.Client), 1},
					"WebSocket": {watchByWebSocket(ctx, t, m.Client), 1},
				} {
					for range w.watches {
						if resp, err := w.next(); !resp.GetCreated() {
							t.Fatalf("%s at %s: %v, %v", name, m.Name, resp, err)
						}
					}
					group.Go(func() {
						for range w.watches * writers * puts {
							resp, err := w.next()
							if err != nil || len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != resp.Header.Revision {
								t.Errorf("%s at %s: %v, %v", name, m.Name, resp, err)
								return
							}
						}
					})
				}
			}
			for i := range writers {
				group.Go(func() {
					for range puts {
						if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: fmt.Append(nil, i)}); err != nil {
							t.Error(err)
						}
					}
				})
			}
		})
	}
}

// createInJSON creates a watch of the key "k".
const createInJSON = `{"create_request":{"key":"aw=="}}`

func watchByGRPC(ctx context.Context, t *testing.T, conn *grpc.ClientConn, watches int) func() (*pb.WatchResponse, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
	for i := 0; i < watches && err == nil; i++ {
		err = stream.Send(&pb.WatchRequest{RequestUnion: create})
	}
	if err != nil {
		t.Fatal(err)
	}
	return stream.Recv
}

func watchByJSON(ctx context.Context, t *testing.T, addr string) func() (*pb.WatchResponse, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+"/v3/watch", strings.NewReader(createInJSON))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return decodeWatchResponses(resp.Body)
}

func watchByWebSocket(ctx context.Context, t *testing.T, addr string) func() (*pb.WatchResponse, error) {
	c, _, err := websocket.Dial(ctx, "ws://"+addr+"/v3/watch", nil) //nolint:bodyclose // Dial closes it
	if err == nil {
		t.Cleanup(func() { _ = c.CloseNow() })
		err = c.Write(ctx, websocket.MessageText, []byte(createInJSON))
	}
	if err != nil {
		t.Fatal(err)
	}
	return decodeWatchResponses(websocket.NetConn(ctx, c, websocket.MessageText))
}

// decodeWatchResponses returns a function that reads the next response of a watch in JSON.
func decodeWatchResponses(r io.Reader) func() (*pb.WatchResponse, error) {
	decoder := json.NewDecoder(r)
	return func() (*pb.WatchResponse, error) {
		var message struct{ Result json.RawMessage }
		if err := decoder.Decode(&message); err != nil {
			return nil, err
		}
		resp := &pb.WatchResponse{}
		return resp, protojson.Unmarshal(message.Result, resp)
	}
}
