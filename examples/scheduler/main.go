// Scheduler is a small orchestrator. Clients add tasks, the leader assigns each to a node, and each node makes its
// machine run the tasks that are assigned to it. If a node stays silent, its tasks move to other nodes.
//
// A task stands for a virtual machine, which keeps running while the scheduler restarts. Here it is only a file in
// the directory DIR.tasks. To start a cluster of three nodes, and to use any of them:
//
//	scheduler -dir n1 -http 127.0.0.1:8081 -peer 127.0.0.1:7001 &
//	scheduler -dir n2 -http 127.0.0.1:8082 -peer 127.0.0.1:7002 -join 127.0.0.1:7001 &
//	scheduler -dir n3 -http 127.0.0.1:8083 -peer 127.0.0.1:7003 -join 127.0.0.1:7001 &
//
//	curl -H 'Idempotency-Key: a' -d image=web 127.0.0.1:8081/tasks   # add a task, once
//	curl 127.0.0.1:8082/tasks                                        # list the tasks
//	curl -X PUT -d node=n3 127.0.0.1:8083/tasks/4                    # move a task; DELETE removes it
//	muster status --endpoint 127.0.0.1:8081
//
// docs/library/orchestrator.md explains the program.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/typed"
)

func main() {
	dir := flag.String("dir", "", "data directory; the tasks are in DIR.tasks")
	name := flag.String("name", "", "name of the node (default: the last element of -dir)")
	listen := flag.String("http", "127.0.0.1:8080", "address for clients")
	peer := flag.String("peer", "", "address for other nodes")
	join := flag.String("join", "", "peer addresses of nodes in the cluster, with commas; none for the first node")
	grace := flag.Duration("grace", 30*time.Second, "how long a node may be silent before its tasks move")
	version := flag.Int("app-version", 2, "act as this version of the program, to try an upgrade")
	flag.Parse()
	if *dir == "" {
		log.Fatal("-dir is required")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	tasks := filepath.Clean(*dir) + ".tasks"
	if err := os.MkdirAll(tasks, 0o700); err != nil {
		log.Fatal(err)
	}
	s := newScheduler(cmp.Or(*name, filepath.Base(*dir)), taskFiles(tasks), *grace, slog.Default())
	cfg := muster.Config{
		Name: s.name, DataDir: *dir, PeerListen: *peer, ClientAdvertise: *listen,
		Token: os.Getenv("SCHEDULER_TOKEN"), AppVersion: *version, Logger: s.log, OnEvent: s.onEvent,
		// A node that has lost its data directory must not found an empty cluster, which would stop all its tasks.
		PinFile: filepath.Join(tasks, "cluster.pin"),
	}
	running, err := s.machine.List()
	if err != nil {
		log.Fatal(err)
	}
	// The pins are deleted for a restore, so a first node that runs tasks waits for the others too.
	if cfg.Single = *join == "" && len(running) == 0; !cfg.Single {
		cfg.JoinOnly, cfg.Seeds = true, strings.Split(cmp.Or(*join, *peer), ",")
	}
	routes := admin.Attach(&cfg)
	if s.Replica, err = typed.Start(ctx, cfg, (*State).Apply, nil); err != nil {
		log.Fatal(err)
	}
	node, mux := s.Node(), s.routes()
	mux.Handle("/v1/", routes.ReadOnly(node))
	mux.Handle("/v1/snapshot", routes.Snapshot(node)) // only for this machine, unless you set routes.Authorize
	go func() { log.Fatal(http.ListenAndServe(*listen, mux)) }()

	s.run(ctx) // until a signal arrives or the node fails
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := errors.Join(node.Err(), node.Stop(ctx)); err != nil {
		log.Fatal(err)
	}
}
