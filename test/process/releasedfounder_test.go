package process

import (
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// This file tests what a founder has recorded about its cluster since 0.5.0.

// initialRetention has an effect only in a cluster that was founded with it.
const initialRetention = "--initial-auto-compaction-retention=1h"

// A cluster that a release has founded is still a new cluster for today's build: it compacts its history.
func TestReleasedNewCluster(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "new.tar.gz") {
		m := newMember(t, "n1", initialRetention)
		m.Dir = unpacked(t, release, "new.tar.gz")
		m.start()
		eventually(t, "the cluster compacts", func() bool { return strings.Contains(m.Output(), "so it compacts its history") })
	}
}

// Today's build applies the command with which a release's recovery raises the revision.
func TestReleasedRecoveryRaisesTheRevision(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "bumped.tar.gz") {
		m := newMember(t, "n1")
		m.Dir = unpacked(t, release, "bumped.tar.gz")
		m.start()
		c := dial(t, m)
		full(t, c, "key", 1)
		r, err := c.Get(t.Context(), "key0", clientv3.WithSerializable())
		if err != nil || r.Header.Revision != 1002 {
			t.Errorf("%s: got %v (%v), want revision 1002", release, r, err)
		}
	}
}

// makeNewDirectories writes what the tests above read.
func makeNewDirectories(t *testing.T, program, out string) {
	t.Helper()
	m := newMember(t, "n1", "--single", initialRetention)
	m.Program = program
	m.start()
	fill(t, dial(t, m), "key", 1)
	m.Kill()
	pack(t, m.Dir, filepath.Join(out, "new.tar.gz"))
	runProgram(t, program, "recover", "force-new", "--data-dir", m.Dir, "--bump-revision=1000", "--yes")
	pack(t, m.Dir, filepath.Join(out, "bumped.tar.gz"))
}

// makeFormat1Directory writes the data directory of a founder that has recorded --store-format=1. The test that reads it
// is in server/cli, where it can wait in virtual time.
func makeFormat1Directory(t *testing.T, program, out string) {
	t.Helper()
	m, files := newMember(t, "n1", "--single"), t.TempDir()
	m.Program = program
	m.start()
	fill(t, dial(t, m), "key", 1)
	m.term()
	m.start("--store-format=1") // only now, so that the directory also has the mark of a new cluster
	ready(t, m)
	m.term()
	m.moveTo(files)
	pack(t, files, filepath.Join(out, "format1.tar.gz"))
}
