package admin_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/statemachine"
)

func ExampleClient() {
	c := &admin.Client{Addr: "127.0.0.1:2379"}
	done, err := c.Remove(context.Background(), "n3", false)
	if e, ok := errors.AsType[*admin.Error](err); ok && e.Outcome == admin.DidNotHappen {
		log.Fatalf("n3 is still a member (%s): %v", e.Code, err)
	} else if err != nil {
		log.Fatalf("n3 may have been removed: %v", err)
	}
	fmt.Println(done.Done)
}

// NewHandler leaves the requests between members to the program, and records no events. Attach takes care of both.
func ExampleNewHandler() {
	var (
		cfg     muster.Config
		machine statemachine.Machine
		mux     muster.RequestMux
	)
	cfg.Answer = mux.Answer
	node, err := muster.Start(context.Background(), cfg, machine)
	if err != nil {
		log.Fatal(err)
	}
	const adminRequest = 'a' // the same on all members
	h := admin.NewHandler(admin.Config{Node: node, RequestType: adminRequest})
	mux.Handle(adminRequest, h.Answer)
	log.Fatal(http.ListenAndServe("127.0.0.1:2379", h))
}
