// Package tokenhash determines whether all members support hashed login tokens in the Raft log. Earlier releases accept
// a token only if the log holds it in plain text.
//
// New formats are usually gated by a permanent cluster feature, but that would block downgrades for every cluster with
// users. Polling the members is enough here, because a wrong result does little harm: tokens are not part of the
// replicated state, and a client whose token is refused logs in again.
package tokenhash

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

const (
	// validFor is how long the members' responses are cached. It is short because a member may restart with a different
	// release.
	validFor = 250 * time.Millisecond
	// askTimeout limits how long an unresponsive member can delay a login.
	askTimeout = 200 * time.Millisecond
)

// Node has the methods of *muster.Node that a [Survey] uses.
type Node interface {
	Status() *cluster.Status
	Ask(ctx context.Context, to cluster.NodeID, request []byte) ([]byte, error)
}

// Survey asks the members whether they accept hashed login tokens. Its methods may be called concurrently.
type Survey struct {
	node Node

	busy    chan struct{} // a lock that is held during a survey; a mutex would stop the clock of testing/synctest
	expires time.Time
	accepts map[cluster.NodeID]bool // for each other member that was connected
}

// NewSurvey returns a Survey of the cluster of node.
func NewSurvey(node Node) *Survey { return &Survey{node: node, busy: make(chan struct{}, 1)} }

// Service returns the service that tells other members that this one accepts hashed login tokens.
func Service() service.Service {
	accept := func(context.Context, cluster.NodeID, []byte) ([]byte, error) { return nil, nil }
	return service.Service{Requests: map[byte]muster.RequestHandler{service.TokenHashRequest: accept}}
}

// AllAccept reports whether all connected members accept hashed login tokens. A member that is down does not count,
// because clients can't rely on their tokens after its restart anyway.
func (s *Survey) AllAccept() bool {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	if time.Now().After(s.expires) {
		s.accepts = s.ask()
		s.expires = time.Now().Add(validFor)
	}
	for _, accepts := range s.accepts {
		if !accepts {
			return false
		}
	}
	return true
}

// ask asks the connected members whether they accept hashed login tokens. For a member that doesn't respond, it uses
// the last known response, or false if there is none.
func (s *Survey) ask() map[cluster.NodeID]bool {
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	st, accepts := s.node.Status(), map[cluster.NodeID]bool{}
	if len(st.Policy.VoterZones) > 0 {
		return nil // the setting shuts out the earlier releases, and a login must not wait for another region
	}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, m := range st.Members {
		if m.ID == st.Self.ID || !m.Connected {
			continue
		}
		asking.Go(func() {
			_, err := s.node.Ask(ctx, m.ID, []byte{service.TokenHashRequest})
			_, failed := errors.AsType[*muster.AnswerError](err)
			refused := failed || errors.Is(err, muster.ErrRefused)
			mu.Lock()
			defer mu.Unlock()
			accepts[m.ID] = err == nil || !refused && s.accepts[m.ID]
		})
	}
	asking.Wait()
	return accepts
}
