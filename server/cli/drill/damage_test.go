package drill

import (
	"bytes"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// This file has the faults that destroy data on a disk.

// segmentsOn returns the files of the Raft log, oldest first.
func segmentsOn(disk *crashfs.FS) []string {
	return slices.DeleteFunc(servertest.Files(disk, servertest.DataDir+"/log"), func(name string) bool { return path.Ext(name) != ".log" })
}

// used returns the length of a file without the zeros at its end, which a log segment has ahead of its records.
func used(content []byte) int { return len(bytes.TrimRight(content, "\x00")) }

// damageFile stops a member, and deletes, truncates or changes one of its files.
func damageFile(e *episode, d dice) bool {
	m, how := e.anyTarget(d), drawEnding(d)
	part := pick(d, "/log/", "/log/", ".sst", ".sst", ".blob", ".blob", "MANIFEST", "/snapshot/", "/machine/", "/identity", "/state", "/")
	if part == ".blob" && !e.fillLarge(largePrefix, 4) { // more than a memtable holds
		return false
	}
	defer m.hold()()
	e.end(m, how)
	disk := m.Disk().Crash(crashfs.All, 0)
	files := slices.DeleteFunc(servertest.Files(disk, servertest.DataDir), func(name string) bool {
		return !strings.Contains(name, part) || strings.Contains(name, "/damaged/")
	})
	if len(files) == 0 {
		return false
	}
	name := pick(d, files...)
	content, _ := disk.ReadFile(name)
	kind, at := pick(d, "delete", "truncate", "zero a block of", "flip a bit in", "flip a bit in"), d.IntN(max(used(content), 1))
	e.destroyed.Store(true)
	if segments := segmentsOn(disk); len(segments) > 0 && name == segments[len(segments)-1] {
		// A log that has lost its end looks like one that was never longer. An only voter can't even tell
		// a flipped bit in its last record from a write that a loss of power has interrupted.
		if kind != "flip a bit in" || e.voters < 3 {
			e.mayLoseWrites.Store(true)
		}
	}
	switch {
	case kind == "delete" || len(content) == 0:
		disk.Remove(name)
	case kind == "truncate":
		disk.WriteFile(name, content[:at])
	case kind == "zero a block of":
		at = at / 4096 * 4096
		clear(content[at:min(len(content), at+4096)])
		disk.WriteFile(name, content)
	default:
		content[at] ^= 1 << d.IntN(8)
		disk.WriteFile(name, content)
	}
	e.say("on %s, %s %s at %d of %d", m.Name, kind, strings.TrimPrefix(name, servertest.DataDir+"/"), at, used(content))
	if path.Ext(name) == ".blob" {
		e.reach(damagedBlobFile)
	}
	m.replaceDisk(disk.Crash(crashfs.All, 0))
	e.scrubWithin.Store(int64(3 * time.Second)) // the scrub runs after each start
	return true
}

func damageTableInUse(e *episode, d dice) bool    { return damageFileInUse(e, d, ".sst") }
func damageBlobFileInUse(e *episode, d dice) bool { return damageFileInUse(e, d, ".blob") }

// damageFileInUse flips a bit in the largest file of one kind in a running member's store, and lists all keys there. The
// clientHistory checks that no wrong value is returned. A member that has met the damage must not say that it is ready.
func damageFileInUse(e *episode, d dice, suffix string) bool {
	m := e.target(d)
	if !e.fillLarge(largePrefix, 14) { // more than the block cache holds
		return false
	}
	disk := m.Disk()
	var name string
	var content []byte
	for _, file := range servertest.Files(disk, servertest.DataDir+"/machine") {
		if b, _ := disk.ReadFile(file); strings.HasSuffix(file, suffix) && len(b) > len(content) {
			name, content = file, b
		}
	}
	if name == "" {
		return false
	}
	at := d.IntN(len(content))
	content[at] ^= 1 << d.IntN(8)
	e.destroyed.Store(true)
	e.say("on %s, which is running, a bit flips at %d of %d in %s", m.Name, at, len(content), path.Base(name))
	disk.WriteFile(name, content)
	e.scrubWithin.Store(int64(70 * time.Second)) // by default, the scrub runs once a minute
	req, s := allKeys(0), m.Server()
	req.Serializable = true
	_ = within(e.ctx, 5*time.Second, func(ctx context.Context) error {
		_, err := e.root.read(ctx, m, req)
		if errors.Is(err, rpctypes.ErrGRPCStopped) {
			e.reach(readDamage)
			e.scrubWithin.Store(int64(3 * time.Second))
			if errorOf(e.root.get(ctx, m, "/readyz")) == nil && m.Server() == s {
				e.fail("%s is ready after a read has failed with: %v", m.Name, err)
			}
		}
		return err
	})
	return true
}

// damageOldEntry stops all members cleanly, and flips a bit in the older half of the log of up to a
// quorum. Their stores have these entries, so the cluster must return without an operator.
func damageOldEntry(e *episode, d dice) bool {
	if !e.fillLarge(largePrefix, 1) {
		return false
	}
	e.sleep(time.Second)
	defer e.stopAll()()
	for _, m := range e.all()[:1+d.IntN(len(e.all())/2+1)] {
		name := segmentsOn(m.Disk())[0]
		content, _ := m.Disk().ReadFile(name)
		at := d.IntN(max(1, used(content)/2))
		content[at] ^= 1 << d.IntN(8)
		m.Disk().WriteFile(name, content)
		e.say("on %s, a bit flips at %d of %d in %s", m.Name, at, used(content), path.Base(name))
	}
	return true
}

// damageTailAfterPowerLoss lets a write reach only a bare quorum. Then all members lose power, and a bit flips
// in the newest record of one that has the write. That member may return first, with one that lacks the write.
func damageTailAfterPowerLoss(e *episode, d dice) bool {
	if e.voters < 3 {
		return false
	}
	leader := e.leader()
	followers := e.others(leader)
	d.Shuffle(len(followers), func(i, j int) { followers[i], followers[j] = followers[j], followers[i] })
	behind, m := followers[:len(followers)/2], pick(d, leader, followers[len(followers)-1])
	repair := e.cutOff(leader, behind, true, false)
	releases := e.powerOffAfterWrite(d)
	repair()
	e.destroyed.Store(true)
	if e.hasWitness() { // it may have confirmed the write in place of a member that was cut off
		e.mayLoseWrites.Store(true)
	}
	if segments := segmentsOn(m.Disk()); len(segments) > 0 {
		name := segments[len(segments)-1]
		content, _ := m.Disk().ReadFile(name)
		if at := used(content) - 1 - d.IntN(200); at >= 0 {
			content[at] ^= 1 << d.IntN(8)
			m.Disk().WriteFile(name, content)
			e.say("on %s, a bit flips at %d, in the newest record of %s", m.Name, at, path.Base(name))
		}
	}
	e.restartAll(d, releases)
	return true
}

func wipeDisk(e *episode, d dice) bool {
	m := e.anyTarget(d)
	if e.voters < 3 {
		return false
	}
	e.destroyed.Store(true)
	e.say("%s loses its disk", m.Name)
	m.replaceDisk(nil)
	return true
}

// putDiskBack copies the disk of a running member, and puts the copy back later, perhaps after a restart.
// The copy may be that of a leader that was cut off, and have entries that the next leader overwrites.
func putDiskBack(e *episode, d dice) bool {
	m, restart, age := e.anyTarget(d), d.percent(30), d.between(0, 8*time.Second)
	if e.voters < 3 {
		return false
	}
	repair := func() {}
	if d.percent(30) {
		m = e.leader()
		e.say("the leader %s is cut off", m.Name)
		repair = e.cutOff(m, e.others(m), true, true)
		_ = within(e.ctx, 4*e.options.electionTimeout, func(ctx context.Context) error { return e.root.put(ctx, m, registerPrefix+"last", 10) })
	}
	e.say("the disk of %s is copied", m.Name)
	image := m.Disk().Crash(crashfs.All, 0)
	repair()
	if restart {
		m.Kill()
	}
	e.sleep(age)
	e.putBack(m, image)
	return true
}

// putBack gives a member an older copy of its disk. The cluster may go on without the writes that the
// member has forgotten, until it meets another member that has applied them. That member's copy must be kept.
func (e *episode) putBack(m *member, image *crashfs.FS) {
	e.destroyed.Store(true)
	e.mayLoseWrites.Store(true)
	for _, o := range e.others(m) {
		e.mustKeep.Store(max(e.mustKeep.Load(), o.watched.Load()))
	}
	e.say("the copy of the disk of %s is put back; other members have applied revision %d", m.Name, e.mustKeep.Load())
	image.SetCapacity(crashfs.Capacity{}) // the disk may have been full when it was copied
	m.replaceDisk(image)
}

// putLeaderBackUnnoticed puts the leader's disk back while all members that have its later writes are cut
// off. So it forms a quorum with members that lack them too.
func putLeaderBackUnnoticed(e *episode, d dice) bool {
	leader := e.leader()
	followers, writing, apart := e.others(leader), d.between(time.Second, 10*time.Second), d.between(time.Second, 10*time.Second)
	if e.voters < 3 || e.voters != len(followers)+1 || e.voters%2 == 0 {
		return false
	}
	behind, current := followers[:len(followers)/2], followers[len(followers)/2:]
	var releases []func()
	for _, m := range behind {
		releases = append(releases, m.hold())
		m.Stop()
	}
	e.say("the disk of %s is copied", leader.Name)
	image := leader.Disk().Crash(crashfs.All, 0)
	e.sleep(writing)
	for _, m := range current {
		defer e.cutOff(m, append(slices.Clone(behind), leader), true, true)()
	}
	e.putBack(leader, image)
	for _, release := range releases {
		release()
	}
	e.sleep(apart)
	return true
}

// loseMajority takes the disks of all members but one. Half of the time it spares as many as are no quorum.
func loseMajority(e *episode, d dice) bool {
	survivor, spareMore := pick(d, e.all()...), d.percent(50)
	if e.voters < 3 {
		return false
	}
	e.destroyed.Store(true)
	e.mayLoseWrites.Store(true)
	e.mustKeep.Store(survivor.watched.Load())
	lost := e.others(survivor)
	if spareMore {
		lost = lost[(e.voters-1)/2-1:]
	}
	for _, m := range lost {
		e.say("%s loses its disk", m.Name)
		m.replaceDisk(nil)
	}
	return true
}
