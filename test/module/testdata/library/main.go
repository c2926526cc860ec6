// A program that embeds muster: one node with its routes for operators, and a state machine that counts.
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/statemachine"
)

type counter struct{ n atomic.Int64 }

func (c *counter) Apply([]byte) statemachine.Result { return c.n.Add(1) }

func (c *counter) Save(w io.Writer) error { return binary.Write(w, binary.BigEndian, c.n.Load()) }

func (c *counter) Load(r io.Reader) error {
	var n int64
	err := binary.Read(r, binary.BigEndian, &n)
	c.n.Store(n)
	return err
}

func main() {
	dir, err := os.MkdirTemp("", "muster-library-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cfg := muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	routes := admin.Attach(&cfg)
	node, err := muster.Start(ctx, cfg, statemachine.InMemory(&counter{}))
	if err != nil {
		log.Fatal(err)
	}
	if err := node.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	n, err := node.Propose(ctx, []byte("+1"))
	if err != nil {
		log.Fatal(err)
	}
	web := httptest.NewServer(routes.ReadOnly(node))
	defer web.Close()
	status, err := (&admin.Client{Addr: web.URL}).ClusterStatus(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if err := node.Close(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("counted", n, "with the leader", status.LeaderName)
}
