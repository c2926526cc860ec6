package admin_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/musterhq/muster/admin"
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
