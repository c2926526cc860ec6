// Bbolt is a replicated key-value store with an HTTP interface: PUT, GET and DELETE /key.
//
// It shows a state machine on disk, for a state that is too large for memory. store.go has the
// machine, and file.go what it needs to survive crashes and damaged files. To run three members:
//
//	seeds=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//	for i in 1 2 3; do bbolt -dir d$i -http 127.0.0.1:808$i -peer 127.0.0.1:700$i -seeds $seeds & done
//	curl -X PUT -d blue 127.0.0.1:8081/colour
//	curl 127.0.0.1:8082/colour
//
// Outside loopback, set BBOLT_TOKEN on all machines to the same output of `muster token new`.
//
// The example reads its whole file at each start, doesn't notice corruption while it serves a read, and runs only on
// Unix.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster"
)

const (
	timeout       = 5 * time.Second
	maxValueBytes = 512 << 10
)

// service answers the requests of clients on one member.
type service struct {
	node  *muster.Node
	store *store
}

func (s service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	key := []byte(strings.TrimPrefix(r.URL.Path, "/"))
	var value []byte
	var err error
	switch r.Method {
	case http.MethodGet:
		value, err = s.get(ctx, key)
	case http.MethodPut:
		var body []byte
		if body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes)); err != nil {
			http.Error(w, "read the value: "+err.Error(), http.StatusBadRequest)
			return
		}
		err = s.propose(ctx, command{Key: key, Value: body})
	case http.MethodDelete:
		err = s.propose(muster.WithReserve(ctx), command{Key: key, Delete: true}) // works on a nearly full disk too
	default:
		w.Header().Set("Allow", "GET, PUT, DELETE")
		http.Error(w, "use GET, PUT or DELETE", http.StatusMethodNotAllowed)
		return
	}
	switch {
	case errors.Is(err, errInvalid):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, muster.ErrUnknownOutcome):
		http.Error(w, "the key may or may not have been changed: "+err.Error(), http.StatusGatewayTimeout)
	case err != nil:
		http.Error(w, "the request failed and changed nothing: "+err.Error(), http.StatusServiceUnavailable)
	case r.Method == http.MethodGet && value == nil:
		http.NotFound(w, r)
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = w.Write(value) // fails only if the client has gone
	}
}

// get is a linearizable read.
func (s service) get(ctx context.Context, key []byte) ([]byte, error) {
	if _, err := s.node.ReadIndex(ctx); err != nil { // waits until this member has applied all earlier commands
		return nil, err
	}
	return s.store.get(key)
}

func (s service) propose(ctx context.Context, c command) error {
	b, err := json.Marshal(c)
	if err != nil {
		return err
	}
	result, err := s.node.Propose(ctx, b)
	if invalid, ok := result.(error); ok {
		return invalid
	}
	return err
}

func main() {
	dir, listen := flag.String("dir", "", "data directory"), flag.String("http", "127.0.0.1:8080", "address for clients")
	peer, seeds := flag.String("peer", "", "address for other members"), flag.String("seeds", "", "the founders' peer addresses")
	flag.Parse()
	cfg := muster.Config{
		Name: *peer, DataDir: *dir, PeerListen: *peer, Seeds: strings.Split(*seeds, ","), Logger: slog.Default(),
		Token: os.Getenv("BBOLT_TOKEN"),
	}
	if err := run(cfg, *listen); err != nil {
		log.Fatal(err)
	}
}

// run serves clients until the program is interrupted or fails.
func run(cfg muster.Config, listen string) error {
	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	machine := new(store)
	node, err := muster.Start(interrupted, cfg, machine)
	if err != nil {
		return err
	}
	server := &http.Server{Addr: listen, Handler: service{node, machine}, ReadTimeout: timeout}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case <-interrupted.Done():
	case err = <-failed:
	case <-node.Done():
		err = node.Err()
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*timeout)
	defer cancel()
	return errors.Join(err, server.Shutdown(ctx), node.Stop(ctx)) // Stop transfers the leadership
}
