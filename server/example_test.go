package server_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	testpb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server"
)

// startSingle starts a cluster of one member in a temporary directory.
func startSingle(cfg server.Config) (s *server.Server, stop func()) {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "muster-")
	if err != nil {
		log.Fatal(err)
	}
	cfg.Node = muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	if s, err = server.Start(ctx, cfg); err != nil {
		log.Fatal(err)
	}
	if err := s.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	return s, func() {
		s.Close()
		os.RemoveAll(dir)
	}
}

func ExampleServer_DialOptions() {
	s, stop := startSingle(server.Config{NoClientPort: true})
	defer stop()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{server.InProcess}, DialOptions: s.DialOptions()})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx := context.Background()
	if _, err := client.Put(ctx, "greeting", "hello"); err != nil {
		log.Fatal(err)
	}
	got, err := client.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", got.Kvs[0].Value)
	// Output: hello
}

// greeter stands for a service of the program.
type greeter struct {
	testpb.UnimplementedTestServiceServer
}

func (greeter) UnaryCall(context.Context, *testpb.SimpleRequest) (*testpb.SimpleResponse, error) {
	return &testpb.SimpleResponse{Username: "world"}, nil
}

func ExampleConfig_grpcServices() {
	s, stop := startSingle(server.Config{
		Listen:       "127.0.0.1:0",
		GRPCServices: func(r grpc.ServiceRegistrar) { testpb.RegisterTestServiceServer(r, greeter{}) },
	})
	defer stop()

	conn, err := grpc.NewClient(server.InProcess, s.DialOptions()...) // other programs connect to s.ClientAddr()
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	resp, err := testpb.NewTestServiceClient(conn).UnaryCall(context.Background(), &testpb.SimpleRequest{})
	fmt.Println(resp.GetUsername(), err)
	// Output: world <nil>
}

func ExampleConfig_httpHandlers() {
	var s *server.Server
	started := make(chan struct{}) // a request may arrive before Start returns
	name := func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-started:
			fmt.Fprintln(w, "this is", s.Status().Self.Name)
		case <-r.Context().Done():
		}
	}
	s, stop := startSingle(server.Config{
		Listen:       "127.0.0.1:0",
		HTTPHandlers: map[string]http.Handler{"GET /name": http.HandlerFunc(name)},
	})
	defer stop()
	close(started)

	resp, err := http.Get("http://" + s.ClientAddr() + "/name")
	if err != nil {
		log.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(os.Stdout, resp.Body); err != nil {
		log.Fatal(err)
	}
	// Output: this is n1
}

// Two servers report to one registry. A program with one server needs no label.
func ExampleConfig_registerer() {
	registry := prometheus.NewRegistry()
	for _, name := range []string{"orders", "users"} {
		labelled := prometheus.WrapRegistererWith(prometheus.Labels{"cluster": name}, registry)
		_, stop := startSingle(server.Config{NoClientPort: true, Registerer: labelled})
		defer stop()
	}

	families, err := registry.Gather()
	if err != nil {
		log.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "etcd_mvcc_put_total" {
			fmt.Println(len(f.GetMetric()), "series")
		}
	}
	// Output: 2 series
}

func ExampleServer_Node() {
	s, stop := startSingle(server.Config{NoClientPort: true})
	defer stop()

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	err := s.Node().Lead(ctx, func(context.Context, uint64) {
		fmt.Println("this member leads")
		cancel()
	})
	fmt.Println(err)
	// Output:
	// this member leads
	// context canceled
}

func ExampleConfigFromEtcdFile() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "muster-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "etcd.yml")
	settings := `
name: infra1
data-dir: ` + filepath.Join(dir, "data") + ` # may have the data of a stopped etcd
listen-client-urls: http://127.0.0.1:0
listen-peer-urls: http://127.0.0.1:0
snapshot-count: 10000
`
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		panic(err)
	}

	cfg, err := server.ConfigFromEtcdFile(ctx, file)
	if err != nil {
		panic(err)
	}
	s, err := server.Start(ctx, cfg)
	if err != nil {
		panic(err)
	}
	defer s.Close()
	fmt.Println(s.Ready(ctx), s.Status().Self.Name)
	fmt.Println(cfg.Etcd.Warnings)
	// Output:
	// <nil> infra1
	// [these settings of etcd have no effect: --snapshot-count]
}
