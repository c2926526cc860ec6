package procedures

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// TestEtcdutlOfTheImage runs the usual restores with muster under the name etcdutl, as in the container image.
func TestEtcdutlOfTheImage(t *testing.T) {
	const why = "the files are for muster"
	run(t, []procedure{
		{name: "one member", members: 1, steps: restoreInEachWay, musterOnly: why},
		{name: "three members", members: 3, steps: restoreInEachWay, musterOnly: why},
		{name: "without names", members: 3, steps: restoreWithoutNames, musterOnly: why},
		{name: "fewer members than the flags list", steps: restoreAlone, musterOnly: why},
		{name: "damaged files", members: 1, steps: restoreDamagedFiles, musterOnly: why},
		{name: "only the database is copied", members: 1, steps: copyOnlyTheDatabase, musterOnly: why},
		{name: "files of muster snapshot restore", members: 1, steps: moveMemberOfMustersRestore, musterOnly: why},
	})
}

// imageRestore returns a command line that restores a snapshot to dir with the image's etcdutl.
func (c *cluster) imageRestore(file, dir string, flags ...string) string {
	c.Helper()
	if _, err := os.Lstat(c.path("etcdutl")); err != nil {
		muster, err := system.Muster.Build()
		c.check(err)
		c.check(os.Symlink(muster, c.path("etcdutl")))
	}
	return fmt.Sprintf("./etcdutl snapshot restore %s --data-dir %s %s", file, dir, strings.Join(flags, " "))
}

func restoreInEachWay(c *cluster) {
	all := c.members
	all[0].put("key", "muster")
	c.shell("muster quota set /events/ --keys 7 --endpoint " + all[0].Client)
	files := map[string]string{"muster": all[0].saveSnapshot("muster.db"), "etcd": c.etcdSnapshots("etcd")[0]}
	for _, way := range []struct{ snapshot, script string }{
		{"muster", "RESTORE; mv $d/member $d/member.old; mv new/member $d; rmdir new"},
		{"muster", "RESTORE; rm -r $d/member; cp -r new/member $d; rm -r new"},
		{"etcd", "RESTORE; cp -r new/member $d; rm -r new"},
		{"muster", "RESTORE; cp -r new/member/snap new/member/wal $d/member; rm -r new"},
		{"etcd", "RESTORE; rm -r $d; mv new $d"},
		{"muster", "rm -r $d/member; ln -s $d new; RESTORE; rm new"},
	} {
		all[0].put("key", "later")
		c.stopAll(all...)
		for _, m := range all {
			restore := c.imageRestore(files[way.snapshot], "new", "--name", m.Name, initialCluster(all...), "--bump-revision=1000 --mark-compacted")
			c.shell("set -e; d=" + m.Dir + "; " + strings.Replace(way.script, "RESTORE", restore, 1))
		}
		c.startAll(all...)
		for _, m := range all {
			m.expect("key", way.snapshot)
		}
		if got := all[0].status().Header.Revision; got < 1000 {
			c.Errorf("%s: the revision is %d", way.script, got)
		}
		c.expectCluster(all...)
	}
	c.shell("muster quota list --endpoint " + all[0].Client + " | grep /events/")

	// The next start must not restore the snapshot again.
	all[0].put("key", "later")
	c.stopAll(all...)
	c.startAll(all...)
	all[0].expect("key", "later")
}

// restoreWithoutNames restores once, and copies the result to each member.
func restoreWithoutNames(c *cluster) {
	all := c.members
	all[0].put("key", "saved")
	c.shell(c.imageRestore(all[0].saveSnapshot("saved.db"), "new"))
	all[0].put("key", "later")
	c.stopAll(all...)
	for _, m := range all {
		c.shell("rm -r " + m.Dir + "/member && cp -r new/member " + m.Dir)
	}
	c.startAll(all...)
	all[2].expect("key", "saved")
	c.expectCluster(all...)
}

func restoreAlone(c *cluster) {
	file, all := c.etcdSnapshots("saved")[0], c.founders(2)
	c.shell(c.imageRestore(file, all[0].Dir, "--name", all[0].Name, initialCluster(all[0])))
	all[0].start("--initial-cluster-state=existing", "--force-new-cluster")
	all[0].expect("key", "saved")
	c.expectCluster(all[0])
}

// restoreDamagedFiles checks that a member keeps its files if the restored ones can't be used, and that the start
// doesn't undo a later restore.
func restoreDamagedFiles(c *cluster) {
	m := c.members[0]
	m.put("key", "saved")
	file := m.saveSnapshot("saved.db")
	m.stop()
	c.shell("rm -r " + m.Dir + "/member && " + c.imageRestore(file, m.Dir))
	c.shell("muster restore " + file + " --data-dir " + m.Dir + " 2>&1 | grep 'next start restores'")
	c.shell("truncate -s -4096 " + m.Dir + "/member/snap/muster-restore.db")
	m.expectRefusal("incomplete or damaged")
	if moved, _ := filepath.Glob(m.Dir + "/muster-before-*"); len(moved) > 0 {
		c.Errorf("the member's files were moved to %s", moved)
	}
}

// copyOnlyTheDatabase checks that a member doesn't serve its old data after a script has copied only member/snap/db.
// Earlier releases of muster also notice a restore only by a change of that file.
func copyOnlyTheDatabase(c *cluster) {
	m := c.members[0]
	m.put("key", "saved")
	c.shell(c.imageRestore(m.saveSnapshot("saved.db"), "new"))
	c.shell("muster recover inspect --data-dir new 2>&1 | grep 'a snapshot from etcdutl'")
	m.put("key", "later")
	m.stop()
	c.shell("cp new/member/snap/db " + m.Dir + "/member/snap/db")
	m.expectRefusal("replace that subdirectory as a whole")
	c.shell("rm -r " + m.Dir + "/member && mv new/member " + m.Dir)
	m.start()
	m.expect("key", "saved")
}

// moveMemberOfMustersRestore follows the advice for a subdirectory member that doesn't have the restored data.
func moveMemberOfMustersRestore(c *cluster) {
	m := c.members[0]
	m.put("key", "saved")
	restore := "muster snapshot restore " + m.saveSnapshot("saved.db") + " --name " + m.Name + " --data-dir "
	m.put("key", "later")
	m.stop()
	c.shell(restore + "new && rm -r " + m.Dir + "/member && mv new/member " + m.Dir)
	m.expectRefusal("remove it, and repeat that restore with --data-dir " + m.Dir)
	c.shell("rm -r " + m.Dir + "/member && " + restore + m.Dir)
	m.start()
	m.expect("key", "saved")
}
