package service

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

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
	return m.AskEachWithin(ctx, m.ElectionTimeout, members, append([]byte{requestType}, body...))
}

// AskEachWithin is like [Member.AskEach], but with the given timeout. The request begins with its type.
func (m *Member) AskEachWithin(ctx context.Context, timeout time.Duration, members []cluster.NodeID, request []byte) iter.Seq[Response] {
	return func(yield func(Response) bool) {
		var asking sync.WaitGroup
		defer asking.Wait()
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		responses := make(chan Response, len(members))
		for _, id := range members {
			asking.Go(func() {
				resp, err := m.Node.Ask(ctx, id, slices.Clone(request))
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
