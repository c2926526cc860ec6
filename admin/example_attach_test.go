package admin_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/mustertest"
)

// With this, `muster status --endpoint HOST:PORT` and `muster why` work against the program.
func ExampleAttach() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "muster-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	cfg := muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}

	routes := admin.Attach(&cfg)
	node, err := muster.Start(ctx, cfg, &mustertest.Journal{})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	mux := http.NewServeMux()
	mux.Handle("/v1/", routes.ReadOnly(node))

	web := httptest.NewServer(mux)
	defer web.Close()
	if err := node.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	c := &admin.Client{Addr: web.URL}
	status, err := c.ClusterStatus(ctx)
	fmt.Println(status.LeaderName, err)
	_, err = c.Leave(ctx, true)
	fmt.Println(err)
	// Output:
	// n1 <nil>
	// this endpoint is read-only; changes need one that the program serves with admin.Routes.ReadWrite
}
