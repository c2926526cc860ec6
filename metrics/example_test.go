package metrics_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/metrics"
	"github.com/musterhq/muster/mustertest"
)

// Two groups report to one registry. A program with one node needs no label.
func ExampleAttach() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "muster-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	registry := prometheus.NewRegistry() // promhttp.HandlerFor serves it

	for _, group := range []string{"orders", "users"} {
		cfg := muster.Config{Name: "n1", Cluster: group, DataDir: filepath.Join(dir, group), PeerListen: "127.0.0.1:0", Single: true}
		recorder := metrics.Attach(&cfg)
		node, err := muster.Start(ctx, cfg, &mustertest.Journal{})
		if err != nil {
			log.Fatal(err)
		}
		defer node.Close()
		prometheus.WrapRegistererWith(prometheus.Labels{"cluster": group}, registry).MustRegister(recorder.Collector(node))
		if err := node.Ready(ctx); err != nil {
			log.Fatal(err)
		}
	}

	families, err := registry.Gather()
	if err != nil {
		log.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "muster_voters" {
			for _, m := range f.GetMetric() {
				fmt.Println(f.GetName(), m.GetLabel()[0].GetValue(), m.GetGauge().GetValue())
			}
		}
	}
	// Output:
	// muster_voters orders 1
	// muster_voters users 1
}
