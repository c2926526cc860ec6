package servertest_test

import (
	"context"
	"fmt"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/musterhq/muster/server/servertest"
)

// Call Start in TestMain, and Close after m.Run. A prefix for each test keeps parallel tests apart.
func ExampleStart() {
	ctx := context.Background()
	etcd, err := servertest.Start(1)
	if err != nil {
		log.Fatal(err)
	}
	defer etcd.Close()

	for _, test := range []string{"TestA", "TestB"} {
		kv := namespace.NewKV(etcd.Client, test+"/")
		resp, err := kv.Put(ctx, "key", "value", clientv3.WithPrevKV())
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(test, "is the first to write its key:", resp.PrevKv == nil)
	}
	// Output:
	// TestA is the first to write its key: true
	// TestB is the first to write its key: true
}
