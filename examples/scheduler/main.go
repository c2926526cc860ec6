// Scheduler is a replicated job scheduler. Clients add jobs, and the leader assigns them to idle
// workers. A job that is not done in 30 seconds is assigned again. All jobs stay in memory.
//
// It shows package typed: idempotency keys, a loop on the leader, the replicated time, and a
// command of a later version. The lines that exist only because of muster end with the comment
// "glue". To run three members, and to use any of them:
//
//	seeds=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//	for i in 1 2 3; do scheduler -dir d$i -http 127.0.0.1:808$i -peer 127.0.0.1:700$i -seeds $seeds & done
//
//	curl -H 'Idempotency-Key: a' -d task=backup 127.0.0.1:8081/jobs   # add job 1, once
//	curl -X POST 127.0.0.1:8082/workers/w1/done/0                     # wait for a job
//	curl -X POST 127.0.0.1:8082/workers/w1/done/1                     # finish job 1, wait for the next
//	curl 127.0.0.1:8083/jobs/1                                        # read a job; DELETE cancels it
//	muster status --endpoint 127.0.0.1:8081
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster"       // glue
	"github.com/musterhq/muster/admin" // glue
	"github.com/musterhq/muster/typed" // glue
)

func main() {
	dir, listen := flag.String("dir", "", "data directory"), flag.String("http", "127.0.0.1:8080", "address for clients")
	peer, seeds := flag.String("peer", "", "address for other members"), flag.String("seeds", "", "the founders' peer addresses") // glue
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	cfg := muster.Config{Name: *peer, DataDir: *dir, PeerListen: *peer, Seeds: strings.Split(*seeds, ",")} // glue
	cfg.AppVersion, cfg.Logger = 2, slog.Default()                                                         // glue
	status := admin.Attach(&cfg)                                                                           // glue
	replica, err := typed.Start(ctx, cfg, (*State).Apply, nil)                                             // glue
	if err != nil {
		log.Fatal(err)
	}
	s := scheduler{replica}
	mux := s.routes()
	mux.Handle("/v1/", status.ReadOnly(s.Node())) // glue
	go func() { log.Fatal(http.ListenAndServe(*listen, mux)) }()

	_ = s.Node().Lead(ctx, s.lead) // until a signal arrives or the node fails // glue
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := errors.Join(s.Node().Err(), s.Node().Stop(ctx)); err != nil { // glue
		log.Fatal(err)
	}
}
