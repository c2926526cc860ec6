package kv_test

import (
	"context"
	"fmt"
	"log"
	"os"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/statemachine"
)

// This example calls Open and Apply itself. In a cluster, muster.Start and Node.Propose do that.
func Example() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "kv")
	check(err)
	defer os.RemoveAll(dir)
	store := kv.New(kv.Options{})
	_, err = store.Open(dir)
	check(err)
	defer store.Close()

	watches := store.NewWatches()
	defer watches.Close()
	_, err = watches.Add(1, kv.WatchSpec{Key: []byte("color")})
	check(err)

	put := &pb.PutRequest{Key: []byte("color"), Value: []byte("blue")}
	check(kv.Check(put))
	command, err := kv.EncodePut(put)
	check(err)
	results, err := store.Apply(2, []statemachine.Entry{{Index: 2, Command: command, Wanted: true}})
	check(err)
	reply := results[0].(kv.Reply)
	check(reply.Err)
	fmt.Println("put at revision", reply.Response.(*pb.PutResponse).Header.Revision)

	resp, err := store.Range(ctx, &pb.RangeRequest{Key: []byte("color")})
	check(err)
	fmt.Printf("read %s\n", resp.Kvs[0].Value)

	batch, err := watches.Next(ctx)
	check(err)
	fmt.Printf("watched %s %s\n", batch.Events[0].Type, batch.Events[0].Kv.Key)
	// Output:
	// put at revision 2
	// read blue
	// watched PUT color
}
