package drill

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/cli/internal/recovercmd"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// healWithin is the time that a cluster and its operator have after the last fault.
const healWithin = 3 * time.Minute

// advice lists what the operator does about a reason of `muster why` that has lasted for some time. The
// operator knows nothing of the faults, and does what the text says.
var advice = []struct {
	code   string
	after  time.Duration
	follow func(e *episode, at *member, reason event.Reason) (done bool) // false: the text says to wait
}{
	{reasoncode.NotApproved, time.Second, approve},
	{"paused", time.Second, resume},
	{"alarm_nospace", time.Second, followRunbook},
	{reasoncode.ConflictLogsDiffer, 10 * time.Second, reformAfterLoss},
	{reasoncode.LogInDoubt, 20 * time.Second, reformAfterLoss},
	{reasoncode.WitnessAhead, 20 * time.Second, reformAfterLoss},
	{"seed_refuses", 5 * time.Second, replaceWitnessIfAdvised},
	{reasoncode.PeerRefuses, 5 * time.Second, replaceWitnessIfAdvised},
	{"witness_not_dialled", 20 * time.Second, replaceWitnessIfAdvised},
	{reasoncode.RolledBack, 5 * time.Second, rejoinHere},
	{reasoncode.DataDiffers, 5 * time.Second, replaceNamedMember},
	{reasoncode.AlarmCorrupt, 5 * time.Second, replaceNamedMember},
	{reasoncode.DamageNeedsSnapshot, 30 * time.Second, salvageHere},
	{reasoncode.NoQuorumReachable, 30 * time.Second, reformIfAdvised},
	{reasoncode.DamageNeedsQuorum, 30 * time.Second, reformIfAdvised},
}

// heal waits until the cluster is healthy, and follows `muster why` meanwhile.
func (e *episode) heal() {
	e.say("the faults have ended")
	since := map[string]time.Time{} // when each member first reported each reason
	for began := time.Now(); e.ctx.Err() == nil; e.sleep(time.Second) {
		err := within(e.ctx, 10*time.Second, e.checkHealthy)
		if err == nil {
			e.degraded.endAll()
			e.say("the cluster is healthy after %v", time.Since(began).Round(time.Second))
			return
		}
		if time.Since(began) > healWithin {
			e.fail("the cluster has not healed: %v", err)
		}
		since = e.followWhy(since)
		for _, m := range e.everyone() {
			if err := m.refused(); m.leaving.Load() {
				e.finishRemoval(m)
			} else if err != nil {
				e.followRefusal(m, err, time.Since(began))
			}
		}
	}
}

// checkHealthy returns an error unless the cluster has exactly the wanted members, each of them takes a
// write, the record has caught up, no move between regions is unfinished, and `muster check` says yes.
func (e *episode) checkHealthy(ctx context.Context) error {
	members := e.everyone()
	for _, m := range members {
		s := m.Server()
		if s == nil || m.leaving.Load() {
			return fmt.Errorf("%s is not running, or is to be removed: %v", m.Name, m.refused())
		}
		if st := s.Status(); len(st.Members) != len(members) || st.Joint {
			return fmt.Errorf("%s knows %d members, want %d; joint: %v", m.Name, len(st.Members), len(members), st.Joint)
		}
	}
	for _, m := range members {
		if _, err := m.operator().get(ctx, m, "/health"); err != nil {
			return err
		}
		if m.isWitness() {
			continue
		}
		if err := e.root.put(ctx, m, registerPrefix+"operator", 10); err != nil {
			return fmt.Errorf("put at %s: %w", m.Name, err)
		}
	}
	return errors.Join(e.awaitRecord(ctx), e.checkVotes(), e.checkWhole(ctx))
}

// awaitRecord waits until the watches have delivered all revisions that the clients have heard of.
func (r *run) awaitRecord(ctx context.Context) error {
	_, newest := r.history.revisions()
	for last, _ := r.history.revisions(); last < newest && !r.history.abandoned(); last, _ = r.history.revisions() {
		if !sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("a client has seen revision %d, but watches end at %d", newest, last)
		}
	}
	return nil
}

// followWhy follows the first advice that is due. since has the time at which each member first reported each
// reason; followWhy returns the updated map.
func (e *episode) followWhy(since map[string]time.Time) map[string]time.Time {
	now := map[string]time.Time{}
	for _, a := range advice {
		for _, m := range e.everyone() {
			reason, ok := m.reason(a.code)
			if !ok {
				continue
			}
			key := m.Name + " " + a.code
			if now[key] = since[key]; now[key].IsZero() {
				now[key] = time.Now()
			}
			if time.Since(now[key]) >= a.after {
				e.say("%s reports %s: %s; %s", m.Name, reason.Code, reason.Text, reason.WayOut)
				if a.follow(e, m, reason) {
					return nil
				}
				delete(now, key)
			}
		}
	}
	return now
}

// reason returns the member's first reason with a code.
func (m *member) reason(code string) (event.Reason, bool) {
	if s := m.Server(); s != nil {
		for _, reason := range s.Why() {
			if reason.Code == code {
				return reason, true
			}
		}
	}
	return event.Reason{}, false
}

// followRefusal does what the error says with which a member has refused its data directory.
func (e *episode) followRefusal(m *member, err error, waited time.Duration) {
	switch {
	case errors.Is(err, errNoWitnessToken):
		e.replaceWitness(m)
	case e.reformed.Load() && e.hasRegions() && strings.Contains(err.Error(), newWitnessAdvice): // it was ahead of the standby
		e.replaceWitness(m)
	case !e.destroyed.Load():
		e.fail("%s refuses to start, although no disk has lost data: %v", m.Name, err)
	case strings.Contains(err.Error(), newWitnessAdvice) && e.Leader() != nil:
		e.replaceWitness(m)
	case errors.Is(err, muster.ErrOldGeneration), e.Leader() != nil:
		e.rejoin(m)
	case e.voters == 1 && strings.Contains(err.Error(), "muster snapshot save"):
		e.salvage(m)
	case waited > 30*time.Second:
		e.reform()
	}
}

// finishRemoval repeats the removal of a member, and forgets the member when it is gone.
func (e *episode) finishRemoval(m *member) {
	s := e.leader().Server()
	if s == nil || e.Leader() == nil {
		return
	}
	for _, known := range s.Status().Members {
		if known.Name == m.Name {
			e.remove(m)
			return
		}
	}
	e.say("the operator switches %s off", m.Name)
	m.hold()
	m.Kill()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.members = slices.DeleteFunc(e.members, func(o *member) bool { return o == m })
}

func (e *episode) rejoin(m *member) {
	e.reach(operatorRejoins)
	e.say("the operator starts %s with an empty data directory", m.Name)
	m.replaceDisk(nil)
}

var approveCommand = regexp.MustCompile("`muster approve (\\S+)`")

func approve(e *episode, _ *member, reason event.Reason) bool {
	addr := approveCommand.FindStringSubmatch(reason.WayOut)
	return addr != nil &&
		e.try("approve "+addr[1], func(ctx context.Context) error { return errorOf(e.root.admin(e.leader()).Approve(ctx, addr[1])) })
}

func followRunbook(e *episode, _ *member, _ event.Reason) bool {
	return e.try("etcd's runbook", e.reclaimSpace)
}

func rejoinHere(e *episode, at *member, _ event.Reason) bool {
	e.rejoin(at)
	return true
}

var stopMember = regexp.MustCompile(`stop (n\d+)`)

// replaceNamedMember follows the advice for members whose data differs.
func replaceNamedMember(e *episode, at *member, reason event.Reason) bool {
	if !e.mayLoseWrites.Load() {
		e.fail("%s reports that the members differ: %s", at.Name, reason.Text)
	} else if name := stopMember.FindStringSubmatch(reason.WayOut); name != nil {
		e.rejoin(e.named(name[1]))
	} else if strings.Contains(reason.WayOut, "force-new") { // the logs don't show whose data is right, so this advice compares nothing
		e.reform()
	} else {
		e.try("alarm disarm", e.disarm)
	}
	return true
}

func (r *run) named(name string) *member {
	m, _ := r.byName.Load(name)
	return m.(*member)
}

func reformIfAdvised(e *episode, _ *member, reason event.Reason) bool {
	if !strings.Contains(reason.WayOut, "muster recover quorum") {
		return false
	}
	if !e.destroyed.Load() {
		e.fail("there is no quorum, although no disk has lost data: %s", reason.Text)
	}
	e.reform()
	return true
}

func reformAfterLoss(e *episode, at *member, reason event.Reason) bool {
	if !e.destroyed.Load() {
		e.fail("%s reports %s, although all members run and no disk has lost data", at.Name, reason.Code)
	}
	e.reform()
	return true
}

// stopAll stops all members until the returned function is called.
func (r *run) stopAll() (release func()) {
	var releases []func()
	for _, m := range r.everyone() {
		releases = append(releases, m.hold())
		m.Stop()
	}
	return func() {
		for _, release := range releases {
			release()
		}
	}
}

// survey compares the stopped members as `muster recover quorum` does. It leaves out the members that the command would
// choose but refuse, as its advice says. damaged is the best member whose intact data can be saved, or nil.
func (e *episode) survey() (s recovercmd.Survey, damaged *member) {
	var ofDamaged *muster.Inspection
	for _, m := range e.everyone() {
		report, err := recovery.Inspect(servertest.DataDir, recovery.Options{FS: fsys.FromContext(m.Context())})
		r := &report
		if err == nil {
			_, err = snapshot.MarkUnfit(m.Context(), r)
		}
		e.say("%s has the last term %d and the last index %d; damage: %q, unfit: %q, error: %v",
			m.Name, r.LastTerm, r.LastIndex, r.Damage, r.Unfit, err)
		if err == nil && !r.ClusterID.IsZero() {
			var a recovercmd.Asked
			a.Inspection, a.PeerAddr = *r, m.PeerAddr()
			s.Survivors = append(s.Survivors, a)
		}
		salvageable := !m.isWitness() && strings.Contains(fmt.Sprint(r.Unfit, err), "muster snapshot save")
		if salvageable && (damaged == nil || r.Compare(ofDamaged) > 0) {
			damaged, ofDamaged = m, r
		}
	}
	slices.SortStableFunc(s.Survivors, func(a, b recovercmd.Asked) int { return b.Compare(&a.Inspection) })
	for len(s.Survivors) > 0 && s.Best().Unfit != "" && !s.Best().NeedsOutdated() {
		s.Survivors = s.Survivors[1:]
	}
	return s, damaged
}

// reform stops all members, and takes the steps of `muster recover quorum --bump-revision 0` with their directories.
// The command itself reads only real disks, and the record of the clients needs consecutive revisions. The survivors
// that are said to join by themselves keep their disks. If all members are unfit, reform saves what is intact.
func (e *episode) reform() {
	defer e.stopAll()()
	s, damaged := e.survey()
	if len(s.Survivors) == 0 && damaged != nil {
		e.salvage(damaged)
		return
	} else if len(s.Survivors) == 0 {
		e.fail("the cluster can't be re-formed around any member")
		return
	}
	keep := e.named(s.Best().Name)
	e.reformed.Store(true)
	e.mayFork.Store(true)
	e.reach(operatorReforms)
	e.say("the operator re-forms the cluster around %s", keep.Name)
	opt := recovery.Options{FS: fsys.FromContext(keep.Context()), Outdated: s.Best().NeedsOutdated()}
	if !opt.Outdated { // otherwise the command says to run force-new --outdated
		opt.Survivors = s.Members()
	}
	_, err := recovery.ForceNew(servertest.DataDir, opt)
	if errors.Is(err, recovery.ErrZones) { // the command asks for --voter-zones
		opt.VoterZones = e.zonesIn(keep.region())
		_, err = recovery.ForceNew(servertest.DataDir, opt)
	}
	if err != nil {
		e.fail("recovery on %s: %v", keep.Name, err)
	}
	keep.leaving.Store(false)
	keep.replaceDisk(keep.Disk().Kill())
	for _, m := range e.others(keep) {
		rejoins := func(a recovercmd.Asked) bool { return a.Name == m.Name && s.Rejoins(&a) }
		if !opt.Outdated && slices.ContainsFunc(s.Survivors, rejoins) {
			e.say("%s is to join by itself", m.Name)
			m.replaceDisk(m.Disk().Kill())
		} else {
			m.replaceDisk(nil)
		}
	}
}

// reclaimSpace follows etcd's runbook for the alarm NOSPACE: compact, defragment, disarm.
func (r *run) reclaimSpace(ctx context.Context) error {
	now, err := r.root.read(ctx, r.leader(), &pb.RangeRequest{Key: []byte("x")})
	if err == nil {
		err = r.awaitRecord(ctx)
	}
	if err == nil {
		_, err = pb.NewKVClient(r.root.conn(r.leader())).Compact(ctx, &pb.CompactionRequest{Revision: now.Header.Revision, Physical: true})
	}
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		return fmt.Errorf("compact: %w", err)
	}
	for _, m := range r.all() {
		if _, err := pb.NewMaintenanceClient(r.root.conn(m)).Defragment(ctx, &pb.DefragmentRequest{}); err != nil && m.Server() != nil {
			r.say("defrag at %s: %v", m.Name, err)
		}
	}
	return r.disarm(ctx)
}

// disarm clears all alarms.
func (r *run) disarm(ctx context.Context) error {
	maintenance := pb.NewMaintenanceClient(r.root.conn(r.leader()))
	resp, err := maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	for _, a := range resp.GetAlarms() {
		clearIt := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}
		err = errors.Join(err, errorOf(maintenance.Alarm(ctx, clearIt)))
	}
	return err
}
