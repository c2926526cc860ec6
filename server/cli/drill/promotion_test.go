package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/history"
	"github.com/musterhq/muster/server/cli/internal/recovercmd"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/service/outage"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// This file promotes the standby region, and brings the old region back as the standby.

const (
	promotedAfterLoss = "a promotion after the loss of a region"
	promotedAfterCut  = "a promotion while the old region takes writes"
	oldMemberRejoins  = "the operator lets a member of the old region rejoin"
	lostWriteListed   = "a lost write that is read from the old region"
)

// lostKey is written in the old region after the promotion.
const lostKey = registerPrefix + "lost"

// promotion is the state of the action "promotion".
type promotion struct {
	*episode
	old, survivors []*member
	before         *cluster.Status // of the old leader
	best           *member
	applied        int64 // the highest revision of a survivor
	bump           int64
	lostWrite      bool // the old region has acknowledged a put of lostKey
}

// promoteStandby stops the voting region or cuts it off, and promotes the other one. The clients pause from the
// promotion until the old region has stopped, because the record can follow only one cluster.
func promoteStandby(e *episode, d dice) bool {
	lost, crashes, how, outage := d.percent(50), d.percent(40), drawEnding(d), d.between(5*time.Second, 12*time.Second)
	voting, standby := e.sides()
	p := &promotion{episode: e, old: e.membersIn(voting), survivors: e.membersIn(standby), before: e.leader().status()}
	victim, oldLeader := pick(d, p.survivors...), e.leader()
	repair, restart := e.cutRegions(true, true), func() {}
	if lost {
		e.sleep(pick(d, 0, time.Second))
		restart = e.stopRegion(voting, how)
	}
	e.sleep(outage)
	e.checkStillStandby(standby, p.before.Term)
	e.stopClients()

	err := p.promote()
	if err == nil && crashes {
		e.sleep(d.between(0, 2*time.Second))
		e.say("%s crashes during the promotion", victim.Name)
		e.end(victim, how)
	}
	var base *pb.RangeResponse
	if err == nil {
		base, err = p.awaitTakeover()
	}
	if err == nil {
		if lost {
			e.reach(promotedAfterLoss)
		} else if p.lostWrite = e.root.put(e.ctx, oldLeader, lostKey, 10) == nil; p.lostWrite {
			e.reach(promotedAfterCut)
		}
		restart()
		e.sleep(pick(d, 0, 4*time.Second)) // the old region may elect a leader first
		repair()
		err = errors.Join(eventually.Within(10*time.Second, p.checkOldRegionStopped), e.history.rebase(base, p.bump))
	}
	if err == nil {
		err = p.bringBack(oldLeader)
	}
	if err != nil {
		e.fail("promotion of the %s: %v", standby, err)
	}
	e.resumeClients()
	return true
}

// resumeClients starts the clients again after the record was rebased.
func (e *episode) resumeClients() {
	e.heal()
	if e.options.users { // a revocation may have been lost, and the client that is started next knows of no grant
		revoke := &pb.AuthRoleRevokePermissionRequest{Role: "ann", Key: []byte(lentPrefix), RangeEnd: prefixEnd(lentPrefix)}
		_, _ = pb.NewAuthClient(e.root.conn(e.leader())).RoleRevokePermission(e.ctx, revoke) // fails if nothing is granted
	}
	e.stopClients = e.startClients()
	e.sleep(2 * time.Second)
}

// firstKeys returns the keys with which the history of m begins.
func (r *run) firstKeys(ctx context.Context, m *member) (*pb.RangeResponse, error) {
	client := pb.NewKVClient(r.root.conn(m))
	if _, err := client.Range(ctx, &pb.RangeRequest{Key: []byte("x")}); err != nil {
		return nil, err
	}
	first := r.compactedAt(m)
	base, err := client.Range(ctx, allKeys(first))
	if err == nil {
		base.Header.Revision = first
	}
	return base, err
}

// promote takes the steps of `muster recover quorum`, which itself works only on real disks. All survivors but the best
// one keep running.
func (p *promotion) promote() error {
	var s recovercmd.Survey
	for _, m := range p.survivors {
		if m.isWitness() {
			continue
		}
		a, err := admin.Get[outage.Survivor](p.ctx, p.root.admin(m), outage.SurvivorPath)
		if err != nil {
			return fmt.Errorf("ask %s: %w", m.Name, err)
		}
		s.Survivors, p.applied = append(s.Survivors, recovercmd.Asked{Survivor: a}), max(p.applied, a.Revision)
	}
	slices.SortStableFunc(s.Survivors, func(a, b recovercmd.Asked) int { return b.Compare(&a.Inspection) })
	if err := s.CheckQuorum(); err != nil {
		return err
	}
	if p.best = p.named(s.Best().Name); s.MayLoseWrites() {
		p.bump = kv.JumpRevision(s.Best().Revision+kv.MinJump, time.Now()) - s.Best().Revision
	}
	p.say("the operator promotes the %s from %s at revision %d", p.best.region(), p.best.Name, s.Best().Revision)
	p.reformed.Store(true)
	defer p.best.hold()()
	p.best.Stop()
	command, _ := kv.EncodeBump(p.bump) // the number is valid
	return errorOf(recovery.ForceNew(servertest.DataDir, recovery.Options{
		FS:        fsys.FromContext(p.best.Context()),
		Now:       time.Now(),
		Command:   command,
		Survivors: s.Members(),
		Revision:  s.Best().Revision,
	}))
}

// awaitTakeover checks that the survivors serve, end all watches of the old history, and vote under their old IDs. It
// returns the keys with which the new history begins.
func (p *promotion) awaitTakeover() (base *pb.RangeResponse, err error) {
	err = eventually.Within(10*time.Second, func() error {
		return within(p.ctx, 2*time.Second, func(ctx context.Context) (err error) {
			base, err = p.firstKeys(ctx, p.best)
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("%s doesn't serve: %w", p.best.Name, err)
	}
	if err := p.checkSoleVoterIsDegraded(); err != nil {
		return nil, err
	}
	if kept := base.Header.Revision - p.bump; kept < p.applied {
		return nil, fmt.Errorf("the new history begins after revision %d, but a survivor had %d", kept, p.applied)
	}
	return base, p.retry(func(ctx context.Context) error {
		last, _ := p.history.revisions()
		for _, m := range p.survivors {
			if m.isWitness() {
				continue
			}
			s := m.status()
			known := slices.ContainsFunc(p.before.Members, func(o cluster.MemberStatus) bool { return o.ID == s.Self.ID })
			if inside, outside := countVotes(s); !known || !s.Policy.VotesIn(s.Self.Zone) || inside < regionSize || outside > 0 {
				return fmt.Errorf("%s knows %d voters in %v; it has its old ID: %v", m.Name, inside, s.Policy.VoterZones, known)
			}
			if err := p.root.watch(ctx, m, last+1, 0); !errors.Is(err, rpctypes.ErrCompacted) {
				return fmt.Errorf("a watch that continues the old history at %s gets: %w", m.Name, err)
			}
		}
		return nil
	})
}

// checkSoleVoterIsDegraded checks that the best survivor reports writes on one disk until the others vote. They catch
// up before that, but no write waits for them.
func (p *promotion) checkSoleVoterIsDegraded() error {
	for range 200 {
		s := p.best.status()
		if inside, outside := countVotes(s); inside+outside > 1 || s.Joint {
			break
		} else if s.State == "leader" && s.Degraded == nil {
			return fmt.Errorf("%s is the only voter, and doesn't report that writes are on one disk", p.best.Name)
		}
		p.sleep(20 * time.Millisecond)
	}
	return nil
}

// checkOldRegionStopped returns an error if a member still belongs to the old cluster.
func (p *promotion) checkOldRegionStopped() error {
	for _, m := range p.old {
		if !m.isWitness() && m.refused() == nil && m.status().Generation <= p.before.Generation {
			return fmt.Errorf("%s of the old region has neither stopped nor followed", m.Name)
		}
	}
	return nil
}

// bringBack takes the step of `muster recover rejoin` on the members that have stopped. The old leader must then still
// have the write that it has acknowledged after the promotion.
func (p *promotion) bringBack(oldLeader *member) error {
	listed := false
	for _, m := range p.old {
		if m.isWitness() || !errors.Is(m.refused(), muster.ErrOldGeneration) {
			continue
		}
		p.say("the operator runs recover rejoin on %s", m.Name)
		p.reach(oldMemberRejoins)
		opt := recovery.Options{FS: fsys.FromContext(m.Context())}
		kept, err := recovery.Rejoin(servertest.DataDir, opt)
		if err == nil && m == oldLeader {
			var r muster.Inspection
			if r, err = recovery.Inspect(kept, opt); err == nil {
				_, err = snapshot.Writes(m.Context(), kept, r.SharedRevision, func(e *mvccpb.Event) error {
					listed = listed || string(e.Kv.Key) == lostKey
					return nil
				})
			}
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
		m.replaceDisk(m.Disk().Kill())
	}
	if listed {
		p.reach(lostWriteListed)
	} else if p.lostWrite {
		return fmt.Errorf("%s has not kept the write that only the old region has", oldLeader.Name)
	}
	return nil
}

// rebase continues the record with the keys of a promoted region, whose revision was raised by bump. They must be those
// of the old cluster. If the region has kept writes that no client has seen, only the older keys can be compared.
func (r *clientHistory) rebase(base *pb.RangeResponse, bump int64) error {
	last, _ := r.revisions()
	first := base.Header.Revision
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shorten(base.Kvs...)
	old := r.states[min(last, first-bump)]
	if _, want := old.Do(allKeys(0)); first-bump <= last {
		header := &pb.ResponseHeader{Revision: old.Rev}
		if got := history.Answer(&pb.RangeResponse{Header: header, Kvs: base.Kvs, Count: base.Count}, nil); got != want {
			return fmt.Errorf("the promoted region has\n%.2000s\nwant\n%.2000s", got, want)
		}
	}
	var keys []history.KeyValue
	for _, x := range base.Kvs {
		got := history.VersionOf(x)
		sent := r.writes[got.Value] != nil || strings.HasPrefix(got.Key, lockPrefix)
		if want, _ := old.Get(got.Key); got.Mod <= last && got != want || !sent {
			return fmt.Errorf("the promoted region has %v, want %v", got, want)
		}
		keys = append(keys, got)
	}
	r.rebased.Store(first)
	r.push(history.EtcdWith(first, keys))
	r.newest, r.pending = first, nil
	return nil
}
