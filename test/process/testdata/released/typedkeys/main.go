// Typedkeys is a member of a cluster that counts orders with package typed.
//
//	typedkeys DIR HTTP PEER SEEDS KEY-WINDOW MAX-KEYS
//
// GET /order/KEY counts an order once, and returns the count. GET /fill/N submits N orders with new keys. GET /hash
// returns the hash of the member's state. GET /snapshot takes a snapshot.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func apply(orders *int, n int, _ typed.Info) (int, error) {
	*orders += n
	return *orders, nil
}

func main() {
	cfg := muster.Config{
		Name:       filepath.Base(os.Args[1]),
		DataDir:    os.Args[1],
		PeerListen: os.Args[3],
		Seeds:      strings.Split(os.Args[4], ","),
		Logger:     slog.Default(),
	}
	opt := typed.Options{KeyWindow: must(time.ParseDuration(os.Args[5])), MaxKeys: must(strconv.Atoi(os.Args[6]))}
	replica := must(typed.Start(context.Background(), cfg, apply, &opt))
	http.HandleFunc("/order/{key}", func(w http.ResponseWriter, r *http.Request) {
		count, err := replica.SubmitOnce(r.Context(), r.PathValue("key"), 1)
		fmt.Fprint(w, count, " ", err)
	})
	http.HandleFunc("/fill/{n}", func(w http.ResponseWriter, r *http.Request) {
		var left, failed atomic.Int64
		left.Store(must(strconv.ParseInt(r.PathValue("n"), 10, 64)))
		var callers sync.WaitGroup
		for range 500 {
			callers.Go(func() {
				for left.Add(-1) >= 0 {
					if _, err := replica.SubmitOnce(r.Context(), rand.Text(), 1); err != nil {
						failed.Add(1)
					}
				}
			})
		}
		callers.Wait()
		fmt.Fprint(w, failed.Load(), " failed")
	})
	http.HandleFunc("/hash", func(w http.ResponseWriter, r *http.Request) {
		_ = replica.Read(r.Context(), func(*int) { // no command is applied meanwhile
			fmt.Fprint(w, must(replica.Machine().(statemachine.Hasher).Hash()))
		})
	})
	http.HandleFunc("/snapshot", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, replica.Node().TakeSnapshot(r.Context()))
	})
	log.Fatal(http.ListenAndServe(os.Args[2], nil))
}
