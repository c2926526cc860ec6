package crashfs

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// ReadFile returns a copy of a file's content.
func (f *FS) ReadFile(name string) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.walk("read", name)
	if err != nil {
		return nil, err
	}
	return n.data.bytes(), nil
}

// WriteFile replaces a file's content durably, without calling the hook. The
// directory must exist. Tests use it to damage files.
func (f *FS) WriteFile(name string, b []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.walk("write", name)
	if err != nil {
		dir, base, perr := f.parent("write", name)
		if perr != nil {
			return perr
		}
		n = &node{mode: 0o644}
		d := dirent{base, n}
		dir.names, dir.durableNames = bind(dir.names, d), bind(dir.durableNames, d)
	}
	var c content
	c.write(extent{0, slices.Clone(b)})
	n.data, n.durable, n.writes = c, c.clone(), nil
	return nil
}

// String lists all files and directories, sorted, with sizes and checksums.
func (f *FS) String() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var b strings.Builder
	var list func(prefix string, n *node)
	list = func(prefix string, n *node) {
		for _, d := range n.names {
			if d.node.dir {
				fmt.Fprintf(&b, "%s%s/\n", prefix, d.name)
				list(prefix+d.name+"/", d.node)
				continue
			}
			fmt.Fprintf(&b, "%s%s %d %08x\n", prefix, d.name, d.node.data.size, crc32.ChecksumIEEE(d.node.data.bytes()))
		}
	}
	list("/", f.root)
	return b.String()
}

// Report logs how many variants of the given kind ("images", "faults", "bit flips")
// a test has tried; `make crash` adds them up. It fails the test if n is below the
// minimum, which is smaller at reduced depth (see [depth.Share]).
func Report(t interface {
	Helper()
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
}, n int, what string, minimum int) {
	t.Helper()
	t.Logf("crash disk: %d %s", n, what)
	if minimum = depth.Share(minimum); n < minimum {
		t.Errorf("only %d %s, want at least %d", n, what, minimum)
	}
}
