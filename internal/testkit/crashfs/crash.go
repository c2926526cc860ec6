package crashfs

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// Mode selects which unsynced changes survive a simulated power failure.
type Mode int

const (
	None   Mode = iota // nothing that wasn't synced
	All                // everything
	Prefix             // a random prefix of each file's writes, and of the changes to directories
	Random             // a random subset of the written sectors and of the changes to directories
	Torn               // as Random, and sectors may be torn at any byte
	modes
)

// Modes is the number of modes, for tests that try all of them.
const Modes = int(modes)

func (m Mode) String() string { return [...]string{"none", "all", "prefix", "random", "torn"}[m] }

// Crash returns a copy of the file system as it might be after a power failure at this
// moment. Everything in the copy is durable. The copy has no open files, no locks and no
// hook.
func (f *FS) Crash(mode Mode, seed uint64) *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := crasher{mode: mode, rng: rand.New(rand.NewPCG(seed, 0x6d7573746572)), copies: map[*node]*node{}, fate: map[int64]bool{}}
	c.cut = c.rng.Int64N(f.next + 1)
	img := New()
	img.root = c.copy(f.root)
	img.clock, img.timed, img.capacity = f.clock, f.timed, f.capacity
	return img
}

// Kill simulates a process crash without power loss, and returns the disk as the next process would find it. All writes
// are readable, and unsynced ones remain unsynced. The returned FS has no open files, locks or hook.
func (f *FS) Kill() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	img := New()
	img.root = clone(f.root, map[*node]*node{})
	img.clock, img.timed, img.capacity = f.clock, f.timed, f.capacity
	img.next = f.next
	return img
}

// crasher computes the state of the disk after one crash. It never iterates over its
// maps, so that the result depends only on the seed.
type crasher struct {
	mode   Mode
	rng    *rand.Rand
	copies map[*node]*node // hard links stay links
	fate   map[int64]bool  // of changes of names, by id
	cut    int64           // last change of names in Prefix
}

func (c *crasher) copy(n *node) *node {
	if done := c.copies[n]; done != nil {
		return done
	}
	m := &node{dir: n.dir, mode: n.mode, mod: n.mod}
	c.copies[n] = m
	if !n.dir {
		m.durable = c.content(n)
		m.data = m.durable.clone()
		return m
	}
	for _, d := range c.names(n) {
		m.names = append(m.names, dirent{name: d.name, node: c.copy(d.node)})
	}
	m.durableNames = slices.Clone(m.names)
	return m
}

// keep returns how many of a file's n unsynced writes may survive.
func (c *crasher) keep(n int) int {
	switch c.mode {
	case None:
		return 0
	case Prefix:
		return c.rng.IntN(n + 1)
	}
	return n
}

func (c *crasher) coin() bool { return c.rng.IntN(2) == 0 }

// partial reports whether unsynced sectors survive or are lost independently of each
// other.
func (c *crasher) partial() bool { return c.mode == Random || c.mode == Torn }

func (c *crasher) names(n *node) []dirent {
	list := slices.Clone(n.durableNames)
	for _, ch := range n.changes {
		if !c.survives(ch.id) {
			continue
		}
		for _, d := range ch.set {
			list = bind(list, d)
		}
	}
	return list
}

// survives reports whether the unsynced directory change with the given ID survives the
// crash. Both halves of a rename get the same result.
func (c *crasher) survives(id int64) bool {
	switch c.mode {
	case None:
		return false
	case All:
		return true
	case Prefix:
		return id <= c.cut
	}
	fate, known := c.fate[id]
	if !known {
		fate = c.coin()
		c.fate[id] = fate
	}
	return fate
}

func (c *crasher) content(n *node) content {
	b := n.durable.clone()
	for _, w := range n.writes[:c.keep(len(n.writes))] {
		if !c.partial() {
			b.write(w)
			continue
		}
		for _, s := range sectors(w) {
			if c.coin() {
				b.write(extent{s.off, c.tear(s.data)})
			}
		}
	}
	// A file may have grown without its new bytes: they read as zeros.
	if n.data.size > b.size && c.partial() && c.coin() {
		b.size = n.data.size
	}
	return b
}

func (c *crasher) tear(sector []byte) []byte {
	if c.mode == Torn && c.rng.IntN(4) == 0 {
		return sector[:c.rng.IntN(len(sector)+1)]
	}
	return sector
}

// sectors splits a write at the sector boundaries of its file.
func sectors(w extent) []extent {
	var out []extent
	for len(w.data) > 0 {
		n := min(len(w.data), int(SectorSize-w.off%SectorSize))
		out = append(out, extent{off: w.off, data: w.data[:n]})
		w.off += int64(n)
		w.data = w.data[n:]
	}
	return out
}

func clone(n *node, copies map[*node]*node) *node {
	if done := copies[n]; done != nil {
		return done
	}
	m := &node{dir: n.dir, mode: n.mode, mod: n.mod, data: n.data.clone(), durable: n.durable.clone()}
	copies[n] = m
	m.writes = slices.Clone(n.writes)
	list := func(from []dirent) []dirent {
		var to []dirent
		for _, d := range from {
			if d.node != nil {
				d.node = clone(d.node, copies)
			}
			to = append(to, d)
		}
		return to
	}
	m.names, m.durableNames = list(n.names), list(n.durableNames)
	for _, c := range n.changes {
		k := change{set: list(c.set), id: c.id}
		if c.other != nil {
			k.other = clone(c.other, copies)
		}
		m.changes = append(m.changes, k)
	}
	return m
}

// Image is a disk that the next process may find after a crash.
type Image struct {
	FS   *FS
	Name string // which it is: the Mode and the seed, or "killed"
}

// Images returns possible disk states after a crash at this moment, in which none, all, or a random subset of the
// unsynced changes survive. It makes the given number of random draws for each [Mode], and drops duplicates. The last
// state is the result of [FS.Kill].
func (f *FS) Images(seed uint64, draws int) []Image {
	var images []Image
	seen := map[string]bool{}
	add := func(mode Mode, seed uint64) {
		img := f.Crash(mode, seed)
		if holds := img.String(); !seen[holds] {
			seen[holds] = true
			images = append(images, Image{img, fmt.Sprintf("%s %d", mode, seed)})
		}
	}
	add(None, seed)
	add(All, seed)
	for mode := Prefix; mode < modes; mode++ {
		for k := range draws {
			add(mode, seed+uint64(k))
		}
	}
	return append(images, Image{f.Kill(), "killed"})
}
