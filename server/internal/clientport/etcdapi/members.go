package etcdapi

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
)

// clusterService implements etcd's Cluster service.
//
// etcd's clients expect a member to keep the ID that MemberAdd returned. A muster node has its own ID, which comes with
// its data directory, so the ID from MemberAdd becomes an alias for it. Responses show the alias, if there is one.
// Requests may use either ID.
type clusterService struct {
	pb.UnsafeClusterServer
	*Server
}

func (s *clusterService) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if r.Linearizable {
		if err := s.readIndex(ctx); err != nil {
			return nil, s.toGRPC(err)
		}
	}
	if list := s.Members(); list != nil {
		return list, nil
	}
	return nil, s.NotMember()
}

// MemberAdd implements etcd's Cluster.MemberAdd. It announces a member, which is
// listed as not started until a node with one of the peer URLs joins. If a client
// repeats the request after an unknown outcome, it gets the error that the peer URL
// exists, as in etcd.
func (s *clusterService) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	urls, err := parsePeerURLs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.withClientDeadline(ctx)
	defer cancel()
	// While min-copies blocks the log, this call waits until its deadline, although the leader already admits the node.
	a, err := s.cfg.Node.Announce(ctx, urls, r.IsLearner)
	if err != nil {
		return nil, s.toGRPC(err)
	}
	added, all := announcedMember(a), s.members()
	if !slices.ContainsFunc(all, func(m *pb.Member) bool { return m.ID == added.ID }) {
		all = sortMembers(s.cfg.Node.Status(), append(all, added)) // this member has not applied the change yet
	}
	return &pb.MemberAddResponse{Header: s.headerWithoutRevision(), Member: added, Members: all}, nil
}

// MemberRemove implements etcd's Cluster.MemberRemove. It can also remove a member that was added but never started.
func (s *clusterService) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	ctx, cancel := s.withClientDeadline(ctx)
	defer cancel()
	removed := s.knownAs(r.ID)
	remove := func() error { return s.cfg.Node.RemoveBelowFloor(ctx, cluster.NodeID(r.ID)) }
	if err := s.retryRefused(ctx, remove, s.standbyNotReady); err != nil {
		return nil, s.toGRPC(err)
	}
	// Filter out the removed member, because this member may not have applied the removal yet.
	left := slices.DeleteFunc(s.members(), func(m *pb.Member) bool { return m.ID == removed })
	return &pb.MemberRemoveResponse{Header: s.headerWithoutRevision(), Members: left}, nil
}

// MemberUpdate implements etcd's Cluster.MemberUpdate. For a member that has not started,
// it changes the peer URLs. For a running member it records the address to which the
// member will move. The member itself reports its address when it runs there.
func (s *clusterService) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	urls, err := parsePeerURLs(r.PeerURLs)
	if err != nil {
		if _, known := s.cfg.Node.Status().Known(cluster.NodeID(r.ID)); !known {
			return nil, rpctypes.ErrGRPCMemberNotFound // etcd looks for the member first
		}
		return nil, err
	}
	if m, running := s.cfg.Node.Status().Known(cluster.NodeID(r.ID)); running {
		// A member has only one peer address. If the request lists several, prefer the current one.
		i := max(0, slices.IndexFunc(urls, func(u string) bool { return strings.HasSuffix(u, "://"+m.PeerAddr) }))
		urls = urls[i : i+1]
	}
	ctx, cancel := s.withClientDeadline(ctx)
	defer cancel()
	if err := s.cfg.Node.Readdress(ctx, cluster.NodeID(r.ID), urls); err != nil {
		return nil, s.toGRPC(err)
	}
	return &pb.MemberUpdateResponse{Header: s.headerWithoutRevision(), Members: s.members()}, nil
}

// MemberPromote implements etcd's Cluster.MemberPromote. It succeeds once the learner is ready to vote. If the setting
// target-voters allows no more voters, the member stays a learner until another voter is needed, and is listed as one.
func (s *clusterService) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	ctx, cancel := s.withClientDeadline(ctx)
	defer cancel()
	promote := func() error { return s.cfg.Node.Promote(ctx, cluster.NodeID(r.ID)) }
	if err := s.retryRefused(ctx, promote, learnerNotReady); err != nil {
		return nil, s.toGRPC(err)
	}
	_ = s.readIndex(ctx) // this member may not have applied the change yet; after an error, the list may be stale
	return &pb.MemberPromoteResponse{Header: s.headerWithoutRevision(), Members: s.members()}, nil
}

// retryRefused attempts a membership change, retrying temporary refusals for up to two election timeouts. A leader
// takes about that long to see that a new member is ready to vote. Scripts written for etcd don't expect this delay,
// and make their next change as soon as the new member is serving.
func (s *Server) retryRefused(ctx context.Context, change func() error, temporary func(code string) bool) error {
	ctx, cancel := context.WithTimeout(ctx, 2*s.cfg.ElectionTimeout)
	defer cancel()
	for {
		err := change()
		refused, ok := errors.AsType[*muster.RefusedError](err)
		if !ok || !temporary(refused.Code) || !pauseBeforeRetry(ctx, s.cfg.ElectionTimeout/10) {
			return err
		}
	}
}

// pauseBeforeRetry sleeps for the given duration and reports whether the caller should retry. If ctx has no deadline,
// or at most 2*pause remains, it returns false immediately. A late retry might time out, leaving the client with an
// unknown outcome instead of a definite refusal.
func pauseBeforeRetry(ctx context.Context, pause time.Duration) bool {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline) > 2*pause && wait.Sleep(ctx, pause) == nil
}

// learnerNotReady reports whether the code of a refusal means that a learner has joined, but is not
// ready to vote yet.
func learnerNotReady(code string) bool {
	return code == reasoncode.NotActive || code == reasoncode.CatchingUp || code == reasoncode.NotStable
}

// standbyNotReady reports whether a refused removal is worth retrying: it would have removed the last voter, but a
// standby may soon be ready to take over.
func (s *Server) standbyNotReady(code string) bool {
	st := s.cfg.Node.Status()
	return code == reasoncode.LastVoter && slices.ContainsFunc(st.Members, func(m cluster.MemberStatus) bool {
		return m.Role == cluster.Learner && isMeantToVote(st, m.Member)
	})
}

// headerWithoutRevision returns a response header with Revision set to 0, as etcd's Cluster service does.
func (s *Server) headerWithoutRevision() *pb.ResponseHeader {
	h := s.header()
	h.Revision = 0
	return h
}

// knownAs returns the ID that clients see for the member with the given ID or alias.
func (s *Server) knownAs(id uint64) uint64 {
	if m, ok := s.cfg.Node.Status().Known(cluster.NodeID(id)); ok {
		return uint64(m.KnownAs())
	}
	return id
}

// members returns all members in the order of [sortMembers], including those that were added and have not started.
func (s *Server) members() []*pb.Member {
	st := s.cfg.Node.Status()
	out := make([]*pb.Member, 0, len(st.Members)+len(st.Announced))
	for _, m := range st.Members {
		if m.ID == st.Self.ID && m.PeerAddr == "" {
			m.Member = st.Self // a restored member records its addresses shortly after its first election
		}
		if outsideVotingRegion(st, m.Member) && !outsideVotingRegion(st, st.Self) {
			m.ClientAddr = "" // many clients use all listed URLs, also those of learners
		}
		out = append(out, &pb.Member{
			ID:         uint64(m.KnownAs()),
			Name:       m.Name,
			PeerURLs:   formatURLs(s.peerScheme(m.Member), cmp.Or(m.MovesTo, m.PeerAddr)),
			ClientURLs: formatURLs("http", m.ClientAddrs()...),
			IsLearner:  isLearner(m.Member),
		})
	}
	for _, a := range st.Announced {
		out = append(out, announcedMember(a))
	}
	return sortMembers(st, out)
}

// peerScheme returns the scheme of a member's peer URL. While the cluster is switching from plain text to TLS, it
// returns the scheme that MemberAdd or MemberUpdate has set for that member, as etcd does.
func (s *Server) peerScheme(m cluster.Member) string {
	switch {
	case m.HTTPS:
		return "https"
	case s.cfg.Node.MovingToTLS():
		return "http"
	}
	return s.cfg.PeerScheme
}

// announcedMember converts a member that was added but has not started yet to etcd's Member type.
func announcedMember(a cluster.Announced) *pb.Member {
	return &pb.Member{ID: uint64(a.ID), PeerURLs: a.PeerURLs, IsLearner: a.Role() == cluster.Learner}
}

// isLearner reports whether to show m to clients as a learner. A member without a vote is shown as one even if it
// was added as a voter, so that tools don't count on its vote or its copy. A voting witness is shown as a voter, or
// tools would try to promote it, wait for its promotion, or remove it.
func isLearner(m cluster.Member) bool { return m.Role == cluster.Learner || !m.NodeRole.MayVote() }

// isMeantToVote reports whether m votes, or was added or promoted as a voter and can become one.
func isMeantToVote(st *cluster.Status, m cluster.Member) bool {
	return !replicated.AwaitsPromotion(m) && m.NodeRole.MayVote() && !outsideVotingRegion(st, m)
}

// outsideVotingRegion reports whether m is a learner outside the policy's voter zones. If those zones have no data
// voter yet, every learner counts as outside: promotion may take a while, and clients should stay with the current
// voters until then.
func outsideVotingRegion(st *cluster.Status, m cluster.Member) bool {
	votesInside := func(o cluster.MemberStatus) bool {
		return o.Role == cluster.Voter && o.NodeRole.StoresData() && st.Policy.VotesIn(o.Zone)
	}
	return replicated.IsRemote(st.Policy, m) ||
		m.Role == cluster.Learner && len(st.Policy.VoterZones) > 0 && !slices.ContainsFunc(st.Members, votesInside)
}

// sortMembers sorts ordinary members first, then read replicas and members in other regions, then members without data.
// Each group is sorted by ID, as in etcd. The order matters because tools connect to the first member, or transfer
// leadership to the first follower.
func sortMembers(st *cluster.Status, ms []*pb.Member) []*pb.Member {
	rank := func(listed *pb.Member) int {
		switch m, _ := st.Known(cluster.NodeID(listed.ID)); {
		case !m.NodeRole.StoresData():
			return 2
		case !m.NodeRole.MayVote(), outsideVotingRegion(st, m.Member):
			return 1
		}
		return 0
	}
	slices.SortFunc(ms, func(a, b *pb.Member) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.ID, b.ID)) })
	return ms
}

// parsePeerURLs checks peer URLs by etcd's rules: there must be at least one, and
// each consists of http or https, a host and a port. It returns them sorted and
// without duplicates. Unlike etcd, it does not accept Unix sockets.
func parsePeerURLs(given []string) ([]string, error) {
	if err := elements.CheckPeerURLs(given); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "muster: %v", err)
	}
	var out []string
	for _, g := range given {
		u, err := url.Parse(strings.TrimSpace(g))
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Path != "" ||
			u.RawQuery != "" || u.Fragment != "" || u.User != nil {
			return nil, rpctypes.ErrGRPCMemberBadURLs
		}
		if host, port, err := net.SplitHostPort(u.Host); err != nil || host == "" || port == "" {
			return nil, rpctypes.ErrGRPCMemberBadURLs
		}
		out = append(out, u.Scheme+"://"+strings.ToLower(u.Host)) // members advertise lower case
	}
	if len(out) == 0 {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// formatURLs adds the scheme to addresses that have none.
func formatURLs(scheme string, addrs ...string) (out []string) {
	for _, a := range addrs {
		if !strings.Contains(a, "://") {
			a = scheme + "://" + a
		}
		out = append(out, a)
	}
	return out
}
