// This program uses package kv without the server, as the documentation of release 0.6.0 describes. It builds with that
// release, and with today's library after the test has replaced RestoreWithFeatures.
//
//	store DIR put KEY       puts a key with a large value, and lists the keys
//	store DIR export FILE   saves the store, and lists the keys
//	store DIR import FILE   founds a cluster in DIR from the file, and lists the keys
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/kv"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func main() {
	dir, action, arg := os.Args[1], os.Args[2], os.Args[3]
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if action == "import" {
		write := func(files string) (uint64, cluster.Features, error) {
			check(kv.Import(ctx, arg, files, nil))
			index, err := kv.PrepareFounding(vfs.Default, files, kv.FoundingOptions{})
			return index, nil, err
		}
		must(muster.RestoreWithFeatures(ctx, dir, muster.RestoreOptions{Name: "store"}, write))
	}
	store := kv.New(kv.Options{})
	node := must(muster.Start(ctx, muster.Config{Name: "store", DataDir: dir, Single: true, PeerListen: "127.0.0.1:0"}, store))
	check(node.Ready(ctx))
	must(node.ReadIndex(ctx))
	value := bytes.Repeat([]byte("value"), 1000)
	switch action {
	case "put":
		watches := store.NewWatches()
		defer watches.Close()
		must(watches.Add(1, kv.WatchSpec{Key: []byte(arg)}))
		put := &pb.PutRequest{Key: []byte(arg), Value: value}
		check(kv.Check(put))
		check(must(node.Propose(ctx, must(kv.EncodePut(put)))).(kv.Reply).Err)
		must(watches.Next(ctx))
	case "export":
		export := must(store.Export(ctx, nil))
		check(os.WriteFile(arg, must(io.ReadAll(export)), 0o600))
		check(export.Close())
	}
	for _, x := range must(store.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})).Kvs {
		if !bytes.Equal(x.Value, value) {
			log.Fatalf("%s has a wrong value", x.Key)
		}
		fmt.Printf("%s@%d ", x.Key, x.ModRevision)
	}
	check(node.Stop(ctx))
}
