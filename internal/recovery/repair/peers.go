package repair

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
)

const (
	// retryHeartbeats is the number of heartbeat intervals that a repair waits before it asks the other members again.
	retryHeartbeats = 5
	// maxAddrs limits the number of addresses at which a repair looks for members.
	maxAddrs = 256
	// maxNotes limits the number of peers whose responses `muster why` shows for a waiting repair.
	maxNotes = 5
)

// Peers configures [Disk.FromPeers].
type Peers struct {
	Member    member.Config    // with the Identity of the Disk
	Transport transport.Config // the network and its credentials; without Listeners and Handler
	Listeners []net.Listener   // at least one; closed by FromPeers
	Discovery []discovery.Provider
	Clock     clock.Clock
	LogEnd    replicated.LogEnd  // of the damaged log; zero if it is unknown
	Report    func(event.Reason) // called with what the repair waits for

	ReformedBy cluster.NodeID // see [replicated.Membership.ReformedBy]; of the damaged log
}

// remote is the state of a repair that needs other members; see [Disk.FromPeers].
type remote struct {
	disk   *Disk
	cfg    Peers
	staged *snapshot.Store // receives a snapshot, if the disk needs one

	clusterID  cluster.ClusterID
	generation uint64 // the highest one that the disk knows
	hasNoData  bool   // the repair can lose no write

	successor   member.Config        // the new identity, which exists only in memory so far
	asMember    *transport.Transport // connects under the old identity
	asSuccessor *transport.Transport // connects and listens under the new identity

	memberView, successorView atomic.Pointer[member.View]

	uncovered atomic.Bool // see hasMoreThan

	mu    sync.Mutex
	addrs []string
}

// FromPeers repairs the disk with the help of other members. It tries until ctx ends. It returns
// earlier if the disk fails, or if the cluster refuses this member for good.
func (d *Disk) FromPeers(ctx context.Context, cfg Peers) (err error) {
	r := &remote{disk: d, cfg: cfg, clusterID: d.state.ClusterID, generation: max(d.state.Generation, d.state.Newer)}
	r.hasNoData = !cfg.Member.Self.NodeRole.StoresData() || d.state.Emptied
	stopped := member.StoppedView(cfg.Member, d.state)
	// Describe this node's log in its handshakes, so that a peer with conflicting committed entries sends no snapshot.
	stopped.SetStoredLog(d.Disk)
	r.memberView.Store(stopped)
	r.drawSuccessor()
	r.learn(slices.Concat(d.peers, cfg.Member.Seeds)...)
	tc := cfg.Transport
	tc.Handler = &handler{r, &r.memberView}
	r.asMember = transport.New(tc)
	defer r.asMember.Close()
	tc.Listeners, tc.Handler = cfg.Listeners, &handler{r, &r.successorView}
	r.asSuccessor = transport.New(tc)
	defer r.asSuccessor.Close()
	r.asSuccessor.Start()

	var finding sync.WaitGroup
	defer finding.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, p := range cfg.Discovery {
		finding.Go(func() { p.Find(ctx, cfg.Member.Self.PeerAddr, func(addrs []string, _ error) { r.learn(addrs...) }) })
	}
	if d.need == needSnapshot {
		if r.staged, err = d.openStaging(); err != nil {
			return err
		}
	}
	for {
		done, err := r.round(ctx)
		if err != nil {
			return err
		}
		if done {
			d.need = needNothing
			return d.checkPeersFile()
		}
		if err := wait.Sleep(ctx, retryHeartbeats*cfg.Member.Heartbeat); err != nil {
			return err
		}
	}
}

// drawSuccessor chooses the new random identity under which this node asks to join if its log can't be repaired.
func (r *remote) drawSuccessor() {
	cfg := r.cfg.Member
	_, _ = rand.Read(cfg.Self.Incarnation[:]) // never fails
	cfg.Self.NodeID, cfg.Epoch, cfg.Boots = cfg.Self.Incarnation.NodeID(), 1, []string{rand.Text()}
	r.successor = cfg
	r.successorView.Store(member.JoiningView(cfg, r.clusterID))
}

// learn adds addresses at which members may be found.
func (r *remote) learn(addrs ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range addrs {
		if a != "" && a != r.cfg.Member.Self.PeerAddr && !slices.Contains(r.addrs, a) {
			r.addrs = append(r.addrs, a)
		}
	}
	r.addrs = r.addrs[max(len(r.addrs)-maxAddrs, 0):]
}

// round makes one repair attempt: it asks each member either to send a snapshot or to add this node under its new ID.
// It reports whether the disk is repaired.
func (r *remote) round(ctx context.Context) (done bool, err error) {
	members, notes := r.findMembers(ctx)
	if r.uncovered.Load() {
		return false, fmt.Errorf("%w: its log may have writes that were not kept; %s",
			member.ErrOldGeneration, diagnose.Fix(wire.RefusedOldGeneration, r.cfg.Member.Self.Name))
	}
	// First check under the node's old ID that it is still a member. A new ID would hide that it was removed.
	if err := r.checkStillMember(ctx, members); err != nil {
		return false, err
	}
	if r.disk.need == needSnapshot {
		for _, addr := range members {
			err := r.fetch(ctx, addr)
			if err == nil {
				return true, r.disk.replaceSnapshots(event.RepairFetched)
			}
			if errors.Is(err, snapshot.ErrStorage) {
				return false, err
			}
			notes = append(notes, fmt.Sprintf("%s: %v", addr, err))
		}
		// Wait and retry. Rejoining under a new ID would discard an intact log.
		r.cfg.Report(diagnose.DamageNeedsSnapshot(r.damage(), progress(notes)))
		return false, nil
	}
	for _, addr := range members {
		joined, err := r.join(ctx, addr)
		if err == nil {
			// The cluster has committed this node's new ID without the node's help, so the leader has every committed
			// entry. Only now is it safe to discard the old log.
			s := r.successor
			id := datadir.Identity{Incarnation: s.Self.Incarnation, Name: s.Self.Name, Epoch: s.Epoch, Boots: s.Boots}
			return true, r.disk.replaceIdentity(id, joined)
		}
		if joined != nil && joined.Code == reasoncode.NotApproved {
			r.cfg.Report(diagnose.NotApprovedSelf(r.clusterID, joined.Reason))
			return false, nil
		}
		notes = append(notes, fmt.Sprintf("%s: %v", addr, err))
	}
	if r.disk.state.Rejoins {
		r.cfg.Report(diagnose.Rejoining(progress(notes)))
	} else {
		r.cfg.Report(diagnose.DamageNeedsQuorum(r.damage(), progress(notes), r.cfg.Member.Cluster))
	}
	return false, nil
}

// hasMoreThan reports whether this node's log may have entries that the peer's cluster lost when muster.Recover
// re-formed it. This log may then hold the last copy of some writes, so a repair must not discard it.
func (r *remote) hasMoreThan(peer wire.Hello) bool {
	end := r.cfg.LogEnd
	if peer.Generation <= end.Generation || peer.Kept.Index == 0 || r.hasNoData {
		return false
	}
	// Comparing where the logs end is not enough, so also look for conflicting entries. If a disk was rolled back to an
	// old copy, the peer's log can end in a higher term and still lack committed entries.
	if r.memberView.Load().Hello().Log.Contradicts(peer.Log) {
		return true
	}
	return peer.Generation > r.generation && (end.Index == 0 || !peer.Kept.Covers(end) || peer.Kept.ReformedBy != r.cfg.ReformedBy)
}

// damage describes the damage that is being repaired.
func (r *remote) damage() string { return r.disk.Repairs.Record().Repair.Damage.Err }

// progress summarizes the other members' latest responses to this node's repair requests.
func progress(notes []string) string {
	return cmp.Or(strings.Join(notes[max(len(notes)-maxNotes, 0):], "; "), "no other member has connected yet")
}

// findMembers probes all addresses. It returns those at which a member of this node's cluster
// responds, and a note about each of the others.
func (r *remote) findMembers(ctx context.Context) (members, notes []string) {
	r.mu.Lock()
	addrs := slices.Clone(r.addrs)
	r.mu.Unlock()
	errs := make([]error, len(addrs))
	wait.Each(addrs, func(i int, addr string) {
		var resp wire.Response
		if resp, errs[i] = call(ctx, r.asSuccessor, addr, wire.Request{Probe: &wire.Probe{}}); resp.Probe != nil {
			r.learn(resp.Probe.Known...)
		}
	})
	for i, err := range errs {
		if refusalCode(err) == wire.RefusedRemoved {
			r.drawSuccessor() // the cluster has added and removed the last one, and the response was lost
		}
		if own, ok := errors.AsType[*transport.OwnRefusal](err); ok {
			notes = append(notes, addrs[i]+": "+own.Refusal.Reason)
		} else if err != nil {
			notes = append(notes, err.Error())
		} else {
			members = append(members, addrs[i])
		}
	}
	return members, notes
}

func call(ctx context.Context, t *transport.Transport, addr string, req wire.Request) (wire.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, member.CallTimeout)
	defer cancel()
	resp, _, err := t.Call(ctx, addr, 0, req)
	return resp, err
}

// refusalCode returns the code with which a peer has refused a connection, or "".
func refusalCode(err error) wire.RefusalCode {
	_, own := errors.AsType[*transport.OwnRefusal](err)
	if refusal, ok := errors.AsType[*wire.Refusal](err); ok && !own {
		return refusal.Code
	}
	return ""
}

// checkStillMember returns an error if the cluster would refuse this node even with an intact disk. A repair must not
// readmit a member that was removed or that runs on a copied disk.
func (r *remote) checkStillMember(ctx context.Context, members []string) error {
	if r.disk.Identity.Incarnation.IsZero() {
		return nil
	}
	for _, addr := range members {
		_, err := call(ctx, r.asMember, addr, wire.Request{Probe: &wire.Probe{}})
		switch refusalCode(err) {
		case wire.RefusedRemoved:
			return fmt.Errorf("%w: %w", member.ErrRemoved, err)
		case wire.RefusedRolledBack:
			return fmt.Errorf("%w: %w", member.ErrRolledBack, err)
		case wire.RefusedOldGeneration:
			r.disk.need = needIdentity // an operator has re-formed the cluster without this log
		}
	}
	return nil
}

// fetch receives a snapshot from the member at addr. The snapshot must reach the start of the
// log, so that no entry is missing between the two.
func (r *remote) fetch(ctx context.Context, addr string) error {
	conn, err := r.asMember.OpenFetch(ctx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	return r.staged.Fetch(ctx, conn, r.disk.Log.FirstIndex()-1, func(_ snapshot.Meta, have, total int64) {
		sent := fmt.Sprintf("%s has sent %s of %s", addr, units.Bytes(have), units.Bytes(total))
		r.cfg.Report(diagnose.DamageNeedsSnapshot(r.damage(), sent))
	})
}

// join asks the member at addr to add this node under its new ID. The error is nil once that change is committed. If
// the cluster has refused, join also returns the response.
func (r *remote) join(ctx context.Context, addr string) (*wire.JoinReply, error) {
	self := r.successor.Self
	resp, err := call(ctx, r.asSuccessor, addr, wire.Request{Join: &wire.Join{Self: self, Cluster: r.successor.Cluster}})
	switch j := resp.Join; {
	case err != nil:
		return nil, err
	case resp.Nack != nil:
		return nil, resp.Nack
	case j != nil && j.Status != wire.JoinDone:
		return j, errors.New(j.Reason)
	case j != nil && j.Membership != nil && j.Membership.ID == r.clusterID:
		// The old log is discarded on the basis of this response, so check that it lists the new ID as a member.
		if _, ok := j.Membership.Member(self.NodeID); ok {
			return j, nil
		}
	}
	return nil, errors.New("its response does not list this node as a member")
}
