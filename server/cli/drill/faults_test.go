package drill

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// faults lists what can go wrong. Those that destroy data are in damage_test.go, those that exhaust a
// resource in reserves_test.go and floods_test.go, those that check a deadline or a cost in promptness_test.go, and large
// changes of keys in age_test.go.
var faults = []action{
	{"crash", 6, ordinary, crash},
	{"power-at-operation", 5, ordinary, losePowerAtOperation},
	{"power-on-all", 4, ordinary, losePowerOnAll},
	{"partition", 8, ordinary, partition},
	{"connection-resets", 2, ordinary, resetConnections},
	{"wrong-clock", 3, ordinary, setWrongClock},
	{"slow-apply", 4, ordinary, slowDownApply},
	{"slow-disk", 3, ordinary, slowDownDisk},
	{"slow-network", 3, ordinary, slowDownNetwork},
	{"full-disk", 5, ordinary, fillDisk},
	{"failing-target", 3, ordinary, failBackupTarget},
	{"idle-connections", 4, ordinary, openIdleConnections},
	{"long-outage", 1, ordinary, stayDownForLong},
	{"flood", 3, ordinary, floodMembers},
	{"bulk-delete", 5, ordinary, deleteInBulk},
	{"burst", 3, ordinary, writeInBurst},

	{"damage", 8, destructive, damageFile},
	{"damaged-table", 2, destructive, damageTableInUse},
	{"damaged-blob-file", 2, destructive, damageBlobFileInUse},
	{"damaged-tail", 3, destructive, damageTailAfterPowerLoss},
	{"old-log-entry", 2, alone, damageOldEntry},
	{"wipe", 3, destructive, wipeDisk},
	{"rollback", 3, destructive, putDiskBack},
	{"hidden-rollback", 2, alone, putLeaderBackUnnoticed},
	{"lost-majority", 1, alone, loseMajority},

	{"long-apply", 2, alone, stallApplyUnderLease},
	{"no-quorum", 2, alone, stopMajority},
	{"ended-access", 3, alone, crashAfterChangeOfAccess},
	{"min-copies", 2, alone, loseACopy},
	{"site-stop", 2, alone, stopSite},
	{"step-down", 1, alone, forwardToFormerLeader},
	{"slow-joiner", 1, alone, joinSlowly},
	{"stuck-joiner", 3, alone, failToJoin},
	{"slow-reader", 3, alone, readSlowly},
	{"history", 1, alone, fillDiskWithHistory},
	{"no-inodes", 1, alone, takeAllInodes},
	{"full-follower", 1, alone, fillDiskOfOneMember},
	{"modest-client", 2, alone, floodBesideModestClient},
}

// ending is a way in which a process ends: a kill, or a loss of power.
type ending struct {
	power bool
	mode  crashfs.Mode
}

func drawEnding(d dice) ending { return ending{d.percent(70), crashfs.Mode(d.IntN(crashfs.Modes))} }

func (e *episode) end(m *member, how ending) {
	e.changes.Add(1)
	if how.power {
		e.powerFailed.Store(true)
		m.PowerOff(how.mode)
	} else {
		m.Kill()
	}
}

// crash ends a process, for a moment or for so long that the member needs a snapshot.
func crash(e *episode, d dice) bool {
	m, how, down := e.anyTarget(d), drawEnding(d), pick(d, 0, d.between(0, 3*time.Second), d.between(0, 25*time.Second))
	defer m.hold()()
	e.say("%s crashes, and stays down for %v", m.Name, down)
	e.end(m, how)
	e.sleep(down)
	return true
}

// stayDownForLong ends a process for so long that its certificate, login tokens and the policy's timeouts expire.
func stayDownForLong(e *episode, d dice) bool {
	m, how, down := e.anyTarget(d), drawEnding(d), d.between(time.Minute, 12*time.Minute)
	defer m.hold()()
	e.say("%s crashes, and stays down for %v", m.Name, down)
	e.end(m, how)
	e.sleep(20 * time.Second)
	e.sleepQuietly(down - 20*time.Second)
	return true
}

// losePowerAtOperation ends a member up to three times, each time just before some change of its disk. The
// later times often hit the start that follows.
func losePowerAtOperation(e *episode, d dice) bool {
	m, how := e.anyTarget(d), drawEnding(d)
	var at []int64
	for sum, n := int64(0), 1+d.IntN(3); len(at) < n; {
		sum += 1 + d.Int64N(pick[int64](d, 15, 60, 200))
		at = append(at, sum)
	}
	e.say("%s will crash before the disk operations %v", m.Name, at)
	var count atomic.Int64
	m.SetDiskHook(func(op crashfs.Op) error {
		n := count.Add(1)
		for _, due := range at {
			if n == due {
				if m.Server() == nil {
					e.reach(crashDuringStart)
				}
				e.say("%s crashes before %v", m.Name, op)
				e.end(m, how)
			}
		}
		return nil
	})
	e.sleep(8 * time.Second)
	m.SetDiskHook(nil)
	return true
}

// losePowerOnAll cuts the power of all members just after an acknowledgement. They return one by one.
func losePowerOnAll(e *episode, d dice) bool {
	e.restartAll(d, e.powerOffAfterWrite(d))
	return true
}

// powerOffAfterWrite cuts the power of all members as soon as a write has been acknowledged. It returns a
// function for each member that lets it start again.
func (e *episode) powerOffAfterWrite(d dice) (releases []func()) {
	mode := crashfs.Mode(d.IntN(crashfs.Modes))
	err := within(e.ctx, 2*time.Second, func(ctx context.Context) error { return e.root.put(ctx, e.leader(), registerPrefix+"last", 600) })
	e.say("all members lose power after a put; its error: %v", err)
	for _, m := range e.everyone() {
		releases = append(releases, m.hold())
		e.end(m, ending{true, mode})
	}
	return releases
}

func (e *episode) restartAll(d dice, releases []func()) {
	for _, i := range d.Perm(len(releases)) {
		releases[i]()
		e.sleep(pick(d, 0, d.between(0, 4*time.Second)))
	}
}

// block makes the network lose all bytes from one member to another, until the returned function is called.
func (r *run) block(from, to *member) (unblock func()) {
	link := [2]string{from.Name, to.Name}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blocks[link]++
	r.Net.Block(from.Name, to.Name)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.blocks[link]--; r.blocks[link] == 0 {
			r.Net.Unblock(from.Name, to.Name)
		}
	}
}

// cutOff blocks the network between a member and others, in one direction or in both.
func (e *episode) cutOff(m *member, others []*member, outgoing, incoming bool) (repair func()) {
	var unblocks []func()
	for _, o := range others {
		if outgoing {
			unblocks = append(unblocks, e.block(m, o))
		}
		if incoming {
			unblocks = append(unblocks, e.block(o, m))
		}
	}
	return sync.OnceFunc(func() {
		e.say("the network of %s works again", m.Name)
		for _, unblock := range unblocks {
			unblock()
		}
	})
}

// partition cuts a member off from all others or from one, in both directions or in one. Clients still reach it.
func partition(e *episode, d dice) bool {
	m, direction, partly, duration := e.anyTarget(d), d.IntN(4), d.percent(30), d.between(500*time.Millisecond, 12*time.Second)
	others := e.others(m)
	if len(others) == 0 {
		return false
	}
	if partly {
		others = []*member{pick(d, others...)}
	}
	outgoing, incoming := direction != 0, direction != 1
	e.say("%s is cut off from %d members: outgoing %v, incoming %v", m.Name, len(others), outgoing, incoming)
	defer e.cutOff(m, others, outgoing, incoming)()
	e.sleep(duration)
	return true
}

// resetConnections resets the connections of a member with the others, several times.
func resetConnections(e *episode, d dice) bool {
	m := e.anyTarget(d)
	for range 5 {
		e.say("the connections of %s are reset", m.Name)
		for _, o := range e.others(m) {
			e.Net.Cut(m.Name, o.Name)
		}
		e.sleep(d.between(0, time.Second))
	}
	return true
}

func setWrongClock(e *episode, d dice) bool {
	m, offset := e.anyTarget(d), pick(d, 3*time.Second, time.Hour, 30*24*time.Hour)*pick[time.Duration](d, 1, -1)
	e.say("the clock of %s jumps by %v", m.Name, offset)
	e.clockWasWrong.Store(true)
	if e.options.token != "" && e.voters == 1 && offset.Abs() > time.Hour {
		e.lockedOut.Store(true) // the member and its clients reject each other's certificates
	}
	m.SetClockOffset(offset)
	e.sleep(d.between(2*time.Second, 15*time.Second))
	e.say("the clock of %s is right again", m.Name)
	m.SetClockOffset(0)
	return true
}

// slowDown changes one member or all, and changes them back after a while.
func (e *episode) slowDown(d dice, what string, change, undo func(*member)) bool {
	members := []*member{e.anyTarget(d)}
	if d.percent(25) {
		members = e.everyone()
	}
	for _, m := range members {
		e.say("on %s, %s", m.Name, what)
		change(m)
		defer undo(m)
	}
	e.sleep(d.between(2*time.Second, 15*time.Second))
	e.say("it is no longer so that %s", what)
	return true
}

func slowDownApply(e *episode, d dice) bool {
	delay := pick(d, 200*time.Millisecond, 2*time.Second, time.Hour)
	return e.slowDown(d, fmt.Sprint("Apply takes ", delay),
		func(m *member) { m.SetApplyDelay(delay) }, func(m *member) { m.SetApplyDelay(0) })
}

func slowDownDisk(e *episode, d dice) bool {
	delay := pick(d, 300*time.Millisecond, 2*time.Second, 10*time.Second)
	return e.slowDown(d, fmt.Sprint("a sync takes up to ", delay),
		func(m *member) { m.SetSyncDelay(delay) }, func(m *member) { m.SetSyncDelay(e.options.sync) })
}

func slowDownNetwork(e *episode, d dice) bool {
	latency, rate := pick(d, 10*time.Millisecond, 100*time.Millisecond), pick[int64](d, 0, 200_000)
	return e.slowDown(d, fmt.Sprintf("the network has a latency of %v and a limit of %d bytes per second", latency, rate),
		func(m *member) { m.SetLatency(latency); m.SetBandwidth(rate) },
		func(m *member) { m.SetLatency(e.options.latency); m.SetBandwidth(0) })
}
