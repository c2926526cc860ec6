package node

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/ballast"
)

// diskRoom is the space on the disk of a member, as it reports that to the others.
type diskRoom struct {
	wire.RoomReply
	member      cluster.Member
	silentSince time.Time // when the member first failed to respond; zero if the report is current
}

// plenty describes a disk whose space is unknown. Such a disk never causes a refusal.
var plenty = wire.RoomReply{Available: math.MaxInt64 / 4}

// roomIn returns the report for this member's disk.
func (r *reserve) roomIn(s ballast.Space) diskRoom {
	d := diskRoom{RoomReply: plenty, member: r.n.live.View().Status.Self}
	if s.Total.Bytes == 0 {
		return d
	}
	d.Available, d.Needed, d.Margin = s.Available().Bytes, s.Needed().Bytes+s.MinHeadroom.Bytes, s.Margin().Bytes
	d.Spendable, d.Unsavable, d.Sending, d.Undecided = s.Spendable, s.Unsavable, s.Sending, s.Undecided
	const fileBytes = 128 << 10 // what a spare inode is worth: the size of a small table of the server's store
	if spare := (s.Headroom().Inodes - s.MinHeadroom.Inodes) * fileBytes; s.Total.Inodes > 0 && spare < d.spare() {
		d.Available, d.FewInodes = max(d.Needed+spare, 0), true
	}
	return d
}

func (d *diskRoom) spare() int64 { return d.Available - d.Needed }
func (d *diskRoom) short() bool  { return d.spare() < 0 }
func (d *diskRoom) tight() bool  { return d.spare() < max(d.Margin, d.Needed/2) }

// lacks reports whether the disk keeps its reserve, but has less than the given room beyond it. Half of the margin counts
// as room, so that a small command is refused only when the disk is short.
func (d *diskRoom) lacks(room int64) bool {
	return !d.short() && room > d.spare()+d.Margin/2+d.Spendable
}

// allowance is only a fraction of the spare space, because each logged byte also enlarges the next snapshot and maybe
// the state machine's files, and because all members admit commands at the same time.
func (d *diskRoom) allowance() int64 { return max(d.spare(), d.Margin) / 8 }

// decide updates st from the disks of the voters, of which a commit needs the given number.
//
// The other voters may run out of space: they can still catch up from a snapshot when they have room again. That
// doesn't hold for a voter whose state can't be saved. Nor does it for a voter that sends a snapshot: it can't shorten
// its log meanwhile, and the receiver can't acknowledge entries until it has installed the snapshot.
func (st *reserveState) decide(voters []diskRoom, needed int) {
	slices.SortStableFunc(voters, func(a, b diskRoom) int { return cmp.Compare(b.spare(), a.spare()) })
	st.limiting, st.roomiest = diskRoom{RoomReply: plenty}, 0
	st.allowance, st.tight = st.own.allowance(), st.own.tight()
	isVoter, decided, othersWithRoom := false, false, 0
	for i, d := range voters {
		if i < needed || d.Unsavable || d.Sending {
			st.limiting = d
		}
		st.allowance, st.tight = min(st.allowance, d.allowance()), st.tight || d.tight()
		decided = decided || d.short() && !d.Undecided
		if d.member.ID == st.own.member.ID {
			isVoter = true
		} else if !d.short() {
			othersWithRoom++
			if st.roomiest == 0 && d.silentSince.IsZero() {
				st.roomiest = d.member.ID
			}
		}
	}
	// An undecided voter delays only the commands that are proposed on it. It may see room on a voter that this member
	// can't reach.
	if st.limiting.short() && !decided && !(isVoter && st.own.short()) {
		st.limiting = diskRoom{RoomReply: plenty}
	}
	st.refuses = st.limiting.short() && decided
	st.Spared = st.own.tight() && (!isVoter || othersWithRoom >= needed)
}

// silentTimeouts is the number of election timeouts for which the last response of a silent voter remains valid.
// Otherwise a brief loss of a connection could have commands refused.
const silentTimeouts = 3

// askVoters returns the disk space of the voters that can store commands, and how many of them a commit needs.
func (r *reserve) askVoters(ctx context.Context, own diskRoom, wanted int64) (voters []diskRoom, needed int) {
	st, v := r.n.Status(), r.n.live.View()
	needed = len(v.Membership.Voters())/2 + 1
	var others []cluster.MemberStatus
	for _, m := range st.Members {
		switch {
		case m.Role != cluster.Voter:
		case !m.NodeRole.StoresData():
			if m.Connected {
				needed-- // such a voter needs no room for commands
			}
		case m.ID == st.Self.ID:
			voters = append(voters, own)
		case !st.Degraded.Lacks(m.ID): // a lagging voter counts when it has caught up
			others = append(others, m)
		}
	}
	needed = max(needed, st.Policy.Or(r.n.cfg.Policy).MinCopies, 1)

	// Commands may be waiting. Once enough voters have room, a voter that hangs delays them only by a heartbeat.
	ctx, cancel := context.WithTimeout(ctx, r.n.live.ElectionTimeout)
	defer cancel()
	var withRoom atomic.Int64
	count := func(d diskRoom) {
		if !d.short() && !d.lacks(wanted) && withRoom.Add(1) == int64(needed) {
			time.AfterFunc(r.n.live.Heartbeat, cancel)
		}
	}
	if len(voters) > 0 {
		count(own)
	}
	replies := make([]*wire.RoomReply, len(others))
	var asking sync.WaitGroup
	for i, m := range others {
		if m.Connected {
			asking.Go(func() {
				if replies[i] = r.ask(ctx, v.Addr(m.Member), m.ID, own, wanted); replies[i] != nil {
					count(diskRoom{RoomReply: *replies[i]})
				}
			})
		}
	}
	asking.Wait()

	last := r.voters
	r.voters = map[cluster.NodeID]diskRoom{}
	for i, m := range others {
		d, known := last[m.ID]
		switch {
		case replies[i] != nil:
			d = diskRoom{RoomReply: *replies[i], member: m.Member}
		case !known:
			d = diskRoom{plenty, m.Member, time.Now()}
		case d.silentSince.IsZero():
			d.silentSince = time.Now()
		}
		if r.voters[m.ID] = d; d.silentSince.IsZero() || time.Since(d.silentSince) <= silentTimeouts*r.n.live.ElectionTimeout {
			voters = append(voters, d)
		}
	}
	return voters, needed
}

// ask returns the disk space of a voter, or nil if it doesn't respond.
func (r *reserve) ask(ctx context.Context, addr string, id cluster.NodeID, own diskRoom, wanted int64) *wire.RoomReply {
	resp, _, err := r.n.tr.Call(ctx, addr, id, wire.Request{Room: &wire.Room{Wanted: wanted}})
	if err != nil {
		return nil
	}
	// A server of release 0.6.0 refuses the request, and stops all writes with its alarm if no quorum has room. So that
	// server's space matters here only if this member lacks room too, and must know whether the others can commit alone.
	ask := func(request []byte) ([]byte, error) { return r.n.Ask(ctx, id, request) }
	if resp.Room == nil && own.short() && r.IsShort != nil && r.IsShort(ask) {
		return &wire.RoomReply{Needed: 1, Margin: own.Margin, Undecided: true}
	}
	return cmp.Or(resp.Room, &plenty)
}

// respond handles the request that another member sends with askVoters. A founder may get it before it knows that the
// cluster exists.
func (r *reserve) respond(ctx context.Context, peer wire.Hello, req wire.Room) wire.Response {
	st := r.state.Load()
	if v := r.n.live.View(); st == nil || v.InCluster() && peer.ClusterID != v.Status.ClusterID {
		return member.NotMemberResponse()
	}
	var s ballast.Space
	r.n.live.RunOwned(func() { s = r.makeRoom(ctx, req.Wanted) })
	if s.LacksRoom() != st.LacksRoom() {
		r.checks.Wake()
	}
	// Don't report space that is only about to be freed. A caller that is short would count on it, and fill its own disk.
	s.MinHeadroom = ballast.Amount{Bytes: max(s.MinHeadroom.Bytes, 0), Inodes: max(s.MinHeadroom.Inodes, 0)}
	return wire.Response{Room: new(r.roomIn(s).RoomReply)}
}
