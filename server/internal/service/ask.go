package service

import (
	"context"
	"iter"
	"sync"

	"github.com/musterhq/muster/cluster"
)

// Response is the result of a request to another member.
type Response struct {
	From cluster.NodeID
	Body []byte
	Err  error
}

// AskEach sends a request to several members at once, and yields the results as they arrive. Each member has one
// election timeout to respond.
func (m *Member) AskEach(ctx context.Context, members []cluster.NodeID, requestType byte, body ...byte) iter.Seq[Response] {
	return func(yield func(Response) bool) {
		var asking sync.WaitGroup
		defer asking.Wait()
		ctx, cancel := context.WithTimeout(ctx, m.ElectionTimeout)
		defer cancel()
		responses := make(chan Response, len(members))
		for _, id := range members {
			asking.Go(func() {
				resp, err := m.Node.Ask(ctx, id, append([]byte{requestType}, body...))
				responses <- Response{id, resp, err}
			})
		}
		for range members {
			if !yield(<-responses) {
				return
			}
		}
	}
}
