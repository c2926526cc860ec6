package kv_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/kv"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// This runs the store in a cluster of one node. For several nodes, set Config.Seeds instead of Config.Single.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "kv")
	check(err)
	defer os.RemoveAll(dir)

	store := kv.New(kv.Options{})
	node, err := muster.Start(ctx, muster.Config{Name: "a", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}, store)
	check(err)
	defer node.Close()
	check(node.Ready(ctx))

	watches := store.NewWatches()
	defer watches.Close()
	_, err = watches.Add(1, kv.WatchSpec{Key: []byte("color")})
	check(err)

	put := &pb.PutRequest{Key: []byte("color"), Value: []byte("blue")}
	command, err := kv.EncodePut(put)
	check(err)
	result, err := node.Propose(ctx, command)
	check(err)
	reply := result.(kv.Reply)
	check(reply.Err)
	fmt.Println("put at revision", reply.Response.(*pb.PutResponse).Header.Revision)

	_, err = node.ReadIndex(ctx) // makes the read linearizable
	check(err)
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

// This saves a store to a file, and founds a new cluster from the file.
func ExampleImport() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "kv")
	check(err)
	defer os.RemoveAll(dir)
	start := func(name string) (*muster.Node, *kv.Store) {
		store := kv.New(kv.Options{})
		cfg := muster.Config{Name: name, DataDir: filepath.Join(dir, name), PeerListen: "127.0.0.1:0", Single: true}
		node, err := muster.Start(ctx, cfg, store)
		check(err)
		check(node.Ready(ctx))
		return node, store
	}

	node, store := start("old")
	command, err := kv.EncodePut(&pb.PutRequest{Key: []byte("color"), Value: []byte("blue")})
	check(err)
	_, err = node.Propose(ctx, command)
	check(err)

	export, err := store.Export(ctx, nil)
	check(err)
	file, err := os.Create(filepath.Join(dir, "saved.db"))
	check(err)
	_, err = io.Copy(file, export)
	check(err)
	check(export.Close())
	check(file.Sync())
	check(file.Close())
	check(node.Close())

	write := func(files string) (state muster.ImportedState, err error) {
		if err = kv.Import(ctx, file.Name(), files, nil); err == nil {
			state.Index, err = kv.PrepareFounding(nil, files, kv.FoundingOptions{BumpRevision: 1000, MarkCompacted: true})
		}
		return state, err
	}
	_, err = muster.RestoreFrom(filepath.Join(dir, "new"), muster.RestoreOptions{Name: "new", Import: write}, nil)
	check(err)

	node, store = start("new")
	defer node.Close()
	resp, err := store.Range(ctx, &pb.RangeRequest{Key: []byte("color")})
	check(err)
	fmt.Printf("read %s\n", resp.Kvs[0].Value)
	fmt.Println(store.Revision())
	// Output:
	// read blue
	// 1002 1002
}
