package servertest_test

import (
	"context"
	"fmt"
	"strings"

	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/servertest"
)

func ExampleNew() {
	t := new(recorder) // in a test, use its *testing.T
	defer t.end()
	ctx := context.Background()

	client := servertest.New(t).Client
	if _, err := client.Put(ctx, "greeting", "hello"); err != nil {
		t.Fatal(err)
	}
	resp, err := client.Get(ctx, "greeting")
	if err != nil {
		t.Fatal(err)
	}
	fmt.Println(string(resp.Kvs[0].Value))
	// Output: hello
}

// An acknowledged write survives a crash of the leader.
func ExampleNewCluster() {
	t := new(recorder) // in a test, use its *testing.T
	defer t.end()
	ctx := context.Background()

	c := servertest.NewCluster(t, 3)
	if _, err := c.Client.Put(ctx, "greeting", "hello"); err != nil {
		t.Fatal(err)
	}
	c.Leader().Kill()
	resp, err := c.Leader().Client.Get(ctx, "greeting")
	if err != nil {
		t.Fatal(err)
	}
	fmt.Println(string(resp.Kvs[0].Value))
	// Output: hello
}

func ExampleWithConfig() {
	t := new(recorder) // in a test, use its *testing.T
	defer t.end()

	m := servertest.New(t, servertest.WithConfig(func(c *server.Config) { c.Limits.RequestBytes = 1024 }))
	_, err := m.Client.Put(context.Background(), "key", strings.Repeat("x", 2048))
	fmt.Println(err)
	// Output: etcdserver: request is too large
}
