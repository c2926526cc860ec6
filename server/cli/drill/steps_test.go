package drill

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// steps lists what an operator does to a cluster that may be failing at the same time.
var steps = []action{
	{"rolling-restart", 3, ordinary, restartOneByOne},
	{"transfer", 3, ordinary, transferLeadership},
	{"add-member", 3, ordinary, addMember},
	{"remove-member", 3, ordinary, removeMember},
	{"replace-generation", 3, alone, replaceGeneration},
	{"defragment", 2, ordinary, defragment},
	{"snapshot-save", 3, ordinary, saveSnapshot},
	{"backup-now", 2, ordinary, backUpNow},
	{"backup-hold", 2, ordinary, holdBackup},
	{"stop-all", 5, alone, stopInAnyOrder},
	{"lose-all-disks", 5, alone, loseAllDisks},
	{"rotate", 3, ordinary, rotateAuthority},
	{"leave-alone", 2, alone, leaveAlone},
	{"unrelated-users", 4, ordinary, changeUnrelatedUsers},
	{"provisioning", 4, alone, provisionUsers},
	{"revoke-prefix", 3, alone, revokeOnePrefix},
}

// try carries out a step that may fail, and writes its result to the script.
func (r *run) try(what string, step func(ctx context.Context) error) bool {
	r.say("the operator runs %s", what)
	err := within(r.ctx, 10*time.Second, step)
	r.say("%s has returned %v", what, err)
	return err == nil
}

func restartOneByOne(e *episode, d dice) bool {
	for _, m := range e.everyone() {
		e.say("the operator restarts %s", m.Name)
		m.Stop()
		e.sleep(d.between(500*time.Millisecond, 3*time.Second))
	}
	return true
}

func transferLeadership(e *episode, d dice) bool {
	at, to := pick(d, e.all()...), pick(d, e.everyone()...)
	return e.try("transfer "+to.Name, func(ctx context.Context) error { return errorOf(e.root.admin(at).Transfer(ctx, to.Name)) })
}

func addMember(e *episode, _ dice) bool {
	if len(e.everyone()) >= 5 && !e.hasRegions() {
		return false
	}
	e.startNewMember()
	return true
}

func (e *episode) startNewMember() {
	m := e.addMember(e.Add(), true)
	e.say("the operator starts the new member %s", m.Name)
	e.tasks.Go(m.supervise)
	e.tasks.Go(func() { e.recordEvents(m) })
}

// removeMember asks for the removal of a member. If that fails, the operator tries again during the healing.
func removeMember(e *episode, d dice) bool {
	m := e.anyTarget(d)
	if len(e.membersIn(m.region())) <= 3 || e.voters < 3 {
		return false
	}
	m.leaving.Store(true)
	e.remove(m)
	return true
}

func (r *run) remove(m *member) {
	r.try("remove --below-floor "+m.Name, func(ctx context.Context) error {
		return errorOf(r.root.admin(r.leader()).Remove(ctx, m.Name, true))
	})
}

func defragment(e *episode, d dice) bool {
	m := pick(d, e.all()...)
	return e.try("defrag at "+m.Name, func(ctx context.Context) error {
		return errorOf(pb.NewMaintenanceClient(e.root.conn(m)).Defragment(ctx, &pb.DefragmentRequest{}))
	})
}

func rotateAuthority(e *episode, d dice) bool {
	m := pick(d, e.all()...)
	return e.options.token != "" && e.try("cert rotate", func(ctx context.Context) error { return errorOf(e.root.admin(m).Rotate(ctx)) })
}

// leaveAlone lets minutes pass, in which certificates are renewed, backups are taken and files are scrubbed.
// None of that may cause an election.
func leaveAlone(e *episode, d dice) bool {
	duration := d.between(time.Minute, 12*time.Minute)
	e.say("nothing happens for %v", duration)
	e.sleepQuietly(30 * time.Second) // the cluster may still be finishing the last episode
	before := e.term()
	e.sleepQuietly(duration - 30*time.Second)
	if after := e.term(); after != before {
		e.fail("the term has changed from %d to %d without any fault", before, after)
	}
	return true
}

// term returns the leader's term, or 0.
func (r *run) term() uint64 {
	if s := r.leader().Server(); s != nil {
		return s.Status().Term
	}
	return 0
}
