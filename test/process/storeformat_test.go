package process

import (
	"path/filepath"
	"strings"
)

const format2 = "--store-format=2"

// awaitFormat2 waits until m has switched its cluster to store format 2.
func (m *member) awaitFormat2() {
	m.t.Helper()
	eventually(m.t, "the cluster switches", func() bool { return strings.Contains(m.Output(), "has switched to store format 2") })
}

// expectBlobFiles checks whether m's store has blob files.
func (m *member) expectBlobFiles(want bool) {
	m.t.Helper()
	if files, _ := filepath.Glob(filepath.Join(m.Dir, "machine", "db-*", "*.blob")); len(files) > 0 != want {
		m.t.Fatalf("%s has the blob files %q", m.Name, files)
	}
}
