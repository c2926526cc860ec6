package compare

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
)

// HashFunc asks another member for its hash. It returns false if the member has no comparable hash, doesn't respond,
// or ctx ends.
type HashFunc func(ctx context.Context, member cluster.NodeID) (hash uint64, ok bool)

// StartAll starts requesting every other member's hash, so that the caller can compute its own meanwhile. The caller
// must call Close.
func StartAll(ctx context.Context, st *cluster.Status, hashOf HashFunc) *Survey {
	s := newSurvey(ctx, st, hashOf)
	s.ask(len(s.unasked))
	return s
}

// AwaitAll compares this member's hash with all responses to [StartAll]. Members that don't respond within the timeout
// count as silent.
func (s *Survey) AwaitAll(own uint64, timeout time.Duration) Verdict {
	return s.await(own, timeout, func(Verdict) bool { return false })
}

// Survey checks this member's hash against those of other members. Computing a hash may require reading the whole
// store, so a Survey starts by asking just enough members for a majority.
type Survey struct {
	ctx    context.Context
	cancel context.CancelFunc
	st     *cluster.Status
	hashOf HashFunc

	unasked   chan cluster.NodeID // filled and closed at the start
	asking    sync.WaitGroup
	responses chan response // one for each goroutine of ask
	inFlight  int
	hashes    map[cluster.NodeID]uint64
}

// response is the state hash reported by one member. The zero value means that there are no more members to ask.
type response struct {
	from cluster.NodeID
	hash uint64
}

// StartSurvey starts requesting other members' hashes, so that the caller can compute its own meanwhile. Followers
// known to be unreachable count as not responding. The caller must call Close.
func StartSurvey(ctx context.Context, st *cluster.Status, hashOf HashFunc) *Survey {
	s := newSurvey(ctx, st, func(ctx context.Context, id cluster.NodeID) (uint64, bool) {
		if m, _ := st.Member(id); !m.Connected && m.Err != "" && id != st.Leader {
			return 0, false
		}
		return hashOf(ctx, id)
	})
	s.ask(missingVotes(st.Members, st.Self.ID))
	return s
}

func newSurvey(ctx context.Context, st *cluster.Status, hashOf HashFunc) *Survey {
	s := &Survey{
		st:        st,
		hashOf:    hashOf,
		unasked:   make(chan cluster.NodeID, len(st.Members)),
		responses: make(chan response, 2*len(st.Members)),
		hashes:    map[cluster.NodeID]uint64{},
	}
	s.ctx, s.cancel = context.WithCancel(ctx)
	for _, id := range askingOrder(st) {
		s.unasked <- id
	}
	close(s.unasked)
	return s
}

// askingOrder returns the order in which to ask the other members for their hashes. To spare the leader the work,
// reachable voting followers come first, then the leader, then everyone else.
func askingOrder(st *cluster.Status) []cluster.NodeID {
	voters := countingMembers(st.Members)
	var followers, leader, rest []cluster.NodeID
	for _, m := range st.Members {
		switch {
		case m.ID == st.Self.ID:
		case m.ID == st.Leader:
			leader = append(leader, m.ID)
		case slices.Contains(voters, m.ID) && (m.Connected || m.Err == ""):
			followers = append(followers, m.ID)
		default:
			rest = append(rest, m.ID)
		}
	}
	return slices.Concat(followers, leader, rest)
}

// Finish compares this member's hash with the responses. If the members that were asked first don't confirm the hash,
// Finish asks all the others. Each of the two phases waits no longer than the timeout.
func (s *Survey) Finish(own uint64, timeout time.Duration) Verdict {
	v := s.await(own, timeout, s.isConfirmed)
	if len(s.unasked) == 0 || missingVotes(s.st.Members, v.Agreeing()...) == 0 {
		return v
	}
	s.ask(len(s.unasked))
	return s.await(own, timeout, s.isConfirmed)
}

// isConfirmed reports whether a majority has this member's hash.
func (s *Survey) isConfirmed(v Verdict) bool {
	agreeing := v.Agreeing()
	return slices.Contains(agreeing, s.st.Self.ID) && missingVotes(s.st.Members, agreeing...) == 0
}

// Close cancels the requests in flight, and waits until they have ended.
func (s *Survey) Close() {
	s.cancel()
	s.asking.Wait()
}

// ask requests hashes from n more members. If a member supplies no hash, the next member is asked instead.
func (s *Survey) ask(n int) {
	s.inFlight += n
	for range n {
		s.asking.Go(func() {
			for id := range s.unasked {
				if hash, ok := s.hashOf(s.ctx, id); ok {
					s.responses <- response{id, hash}
					return
				}
			}
			s.responses <- response{}
		})
	}
}

// await collects hashes until all requests complete or the timeout expires, and returns the result of comparing them.
// It stops early if the callback returns true for the verdict so far.
func (s *Survey) await(own uint64, timeout time.Duration, enough func(Verdict) bool) Verdict {
	s.hashes[s.st.Self.ID] = own
	for expired := time.After(timeout); s.inFlight > 0 && !enough(Judge(s.st.Members, s.hashes)); s.inFlight-- {
		select {
		case r := <-s.responses:
			s.hashes[r.from] = r.hash
		case <-expired:
			return Judge(s.st.Members, s.hashes)
		}
	}
	return Judge(s.st.Members, s.hashes)
}
