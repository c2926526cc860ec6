// Counter is a replicated counter with an HTTP interface: POST / adds one, GET / returns the value.
//
// It shows what a program that embeds muster needs: a state machine, and commands that are
// proposed to it. To run three members:
//
//	seeds=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//	for i in 1 2 3; do counter -dir d$i -http 127.0.0.1:808$i -peer 127.0.0.1:700$i -seeds $seeds & done
//
// Outside loopback, set COUNTER_TOKEN on all machines to the same output of `muster token new`.
package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// counter is the state machine. Every member applies the same commands in the same order.
type counter struct{ n atomic.Int64 }

func (c *counter) Apply([]byte) statemachine.Result { return c.n.Add(1) }

func (c *counter) Save(w io.Writer) error { return binary.Write(w, binary.BigEndian, c.n.Load()) }

func (c *counter) Load(r io.Reader) error {
	var n int64
	err := binary.Read(r, binary.BigEndian, &n)
	c.n.Store(n)
	return err
}

func handler(c *counter, node *muster.Node) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		_, err := node.ReadIndex(ctx) // waits until this member has applied all earlier commands
		respond(w, c.n.Load(), err)
	})
	mux.HandleFunc("POST /", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		n, err := node.Propose(ctx, []byte("+1"))
		respond(w, n, err)
	})
	return mux
}

func respond(w http.ResponseWriter, n any, err error) {
	switch {
	case err == nil:
		fmt.Fprintln(w, n)
	case errors.Is(err, muster.ErrUnknownOutcome):
		http.Error(w, "the counter may or may not have been incremented: "+err.Error(), http.StatusGatewayTimeout)
	default:
		http.Error(w, "the request failed and changed nothing: "+err.Error(), http.StatusServiceUnavailable)
	}
}

func main() {
	dir, listen := flag.String("dir", "", "data directory"), flag.String("http", "127.0.0.1:8080", "address for clients")
	peer, seeds := flag.String("peer", "", "address for other members"), flag.String("seeds", "", "the founders' peer addresses")
	flag.Parse()
	var c counter
	node, err := muster.Start(context.Background(), muster.Config{
		Name: *peer, DataDir: *dir, PeerListen: *peer, Seeds: strings.Split(*seeds, ","), Logger: slog.Default(),
		Token: os.Getenv("COUNTER_TOKEN"),
	}, statemachine.InMemory(&c))
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(http.ListenAndServe(*listen, handler(&c, node))) }()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, os.Interrupt, syscall.SIGTERM)
	select {
	case <-stop: // transfer the leadership before the end
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		err = node.Stop(ctx)
	case <-node.Done():
		err = node.Err()
	}
	if err != nil {
		log.Print(err)
	}
}
