package procedures

import (
	"os"
	"path/filepath"
	"testing"
)

// TestEtcdutlRestore runs the procedures of the page "Disaster recovery" of etcd's guide, and
// those of scripts that handle the subdirectory member.
func TestEtcdutlRestore(t *testing.T) {
	run(t, []procedure{
		{name: "on all members, twice", steps: restoreAllTwice},
		{name: "on one member, others added", steps: restoreOneAndGrow},
		{name: "with options", steps: restoreWithOptions},
		{name: "same snapshot again, and a copied directory", steps: restoreAgainAndCopy},
		{name: "wipe a member", members: 3, steps: wipeMemberDir},
		{name: "wipe a single member", members: 1, steps: wipeOnlyMemberDir},
		{name: "unrelated files", steps: startBesideUnrelatedFiles},
		{name: "on one member, others empty", steps: restoreOneOthersEmpty, musterOnly: "empty members of etcd don't receive the data"},
		{name: "different snapshots", steps: restoreDifferentSnapshots, musterOnly: "each member of etcd serves its own data"},
	})
}

func restoreAllTwice(c *cluster) {
	file, all := c.etcdSnapshots("saved")[0], c.founders(3)
	for _, m := range all {
		m.restoreTo(m.Dir, file, all, "--initial-cluster-token=restored")
		m.initial = nil // as in etcd's guide
	}
	unchanged := c.keepsFiles(filepath.Join(all[0].Dir, "member"))
	c.startAll(all...)
	all[2].expect("key", "saved")
	all[0].put("key", "second")
	second := all[0].saveSnapshot("second.db")
	all[0].put("key", "later")
	c.stopAll(all...)
	c.startAll(all...)
	all[1].expect("key", "later")
	c.stopAll(all...)
	if c.isMuster() {
		unchanged(all[0].etcdFiles())
	}

	all[0].wipe()
	all[0].restoreTo(all[0].Dir, second, all)
	all[1].restoreMemberDir(second, all...)
	all[2].restoreMemberDir(second, all...)
	c.startAll(all...)
	all[1].expect("key", "second")
	c.expectCluster(all...)
}

func restoreOneAndGrow(c *cluster) {
	file, all := c.etcdSnapshots("saved")[0], c.founders(2) // its flags still list the old cluster
	all[0].restoreTo(all[0].Dir, file, all[:1])
	c.startAll(all[0])
	all[0].joinAsLearner(all[1]).expect("key", "saved")
	c.expectCluster(all...)
}

func restoreWithOptions(c *cluster) {
	file, m := c.etcdSnapshots("saved")[0], c.founders(1)[0]
	walDir := "--wal-dir=" + c.path("wal")
	if *earlierEtcd != "" {
		c.Skip("older releases lack these options")
	}
	m.restoreTo(m.Dir, file, []*member{m}, "--bump-revision=1000", "--mark-compacted", walDir)
	if c.isMuster() {
		m.expectRefusal("set --wal-dir")
	}
	m.start(walDir)
	m.expect("key", "saved")
	if got := m.status().Header.Revision; got != 1002 {
		c.Errorf("the revision is %d, want 1002", got)
	}
	if _, err := m.tryCtl("get", "key", "--rev=2"); err == nil {
		c.Error("the history is not compacted")
	}
}

func restoreAgainAndCopy(c *cluster) {
	m := c.found(1)[0]
	m.put("key", "saved")
	file := m.saveSnapshot("saved.db")
	for range 2 {
		m.put("key", "later")
		m.stop()
		m.restoreMemberDir(file, m)
		m.start()
		m.expect("key", "saved")
	}
	if kept, _ := filepath.Glob(m.Dir + "/muster-before-*/state"); c.isMuster() && len(kept) != 2 {
		c.Errorf("want the data of two earlier nodes, have %v", kept)
	}
	m.put("key", "later")
	m.stop()
	c.shell("mv " + m.Dir + " moved && cp -r moved " + m.Dir)
	m.start()
	m.expect("key", "later")
}

func wipeMemberDir(c *cluster) {
	m1, m2, wiped := c.members[0], c.members[1], c.members[2]
	m1.put("key", "before")
	wiped.stop()
	c.leader(m1, m2)
	m1.remove(wiped)
	c.shell("rm -r " + wiped.Dir + "/member")
	m1.join(wiped).expect("key", "before")
	c.expectCluster(c.members...)
}

func wipeOnlyMemberDir(c *cluster) {
	m := c.members[0]
	m.put("key", "before")
	m.stop()
	if c.isMuster() { // a copy of the subdirectory doesn't have the data
		c.shell("mv " + m.Dir + "/member copy && cp -r copy " + m.Dir + "/member")
		c.shell(m.expectRefusal("replaced by a copy")["rm"])
		m.start()
		m.expect("key", "before")
		m.stop()
	}
	c.shell("rm -r " + m.Dir + "/member")
	m.start()
	m.expect("key", "")
}

func startBesideUnrelatedFiles(c *cluster) {
	m := c.founders(1)[0]
	c.check(os.MkdirAll(filepath.Join(m.Dir, "lost+found"), 0o700))
	c.shell("cd " + m.Dir + " && mkdir config && echo x > config/etcd.yml")
	unchanged := c.keepsFiles(filepath.Join(m.Dir, "config"))
	log := "--log-outputs=" + filepath.Join(m.Dir, "etcd.log")
	m.start(log)
	m.put("key", "value")
	m.stop()
	m.start(log)
	m.expect("key", "value")
	unchanged(filepath.Join(m.Dir, "config"))
}

func restoreOneOthersEmpty(c *cluster) {
	file, all := c.etcdSnapshots("saved")[0], c.founders(3)
	c.etcdutlRestore(file, "--data-dir="+all[0].Dir)
	c.startAll(all...)
	all[2].expect("key", "saved")
	c.expectCluster(all...)

	all[0].stop()
	c.shell("rm -r " + all[0].Dir + "/member")
	all[0].start()
	all[0].awaitLog("only joins")
	c.expectCluster(all...)
}

func restoreDifferentSnapshots(c *cluster) {
	files, all := c.etcdSnapshots("monday", "tuesday"), c.founders(2)
	for i, m := range all {
		m.restoreTo(m.Dir, files[i], all)
		m.start()
	}
	all[0].awaitLog("was restored from a different snapshot")
	all[0].stop()
	all[0].restoreMemberDir(files[1], all...)
	all[0].start()
	all[0].expect("key", "tuesday")
	c.expectCluster(all...)
}
