package sim

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// image is a copy of a disk at some time.
type image struct {
	fs    *crashfs.FS
	inc   cluster.Incarnation
	epoch uint64 // number of starts that the copied disk has recorded
}

// backup copies a node's disk as it would be now after a kill or a power failure.
func (w *World) backup(f Fault) {
	n := w.node(f.A)
	if n.inc.IsZero() || n.twin != nil || n.stale {
		return
	}
	img := image{fs: n.fs.Kill(), inc: n.inc}
	if f.N%2 == 0 {
		img.fs = n.fs.Crash(crashfs.Mode(f.N/2%uint64(crashfs.Modes)), f.N)
	}
	var id struct{ Epoch uint64 }
	if read(img.fs, "identity", &id); id.Epoch > 0 {
		img.epoch = id.Epoch
		n.images = append(n.images, img)
	}
}

// read decodes a file of a data directory that may be in use. It leaves body
// unchanged if there is no such file.
func read(fs *crashfs.FS, name string, body any) {
	b, err := fs.ReadFile(filepath.Join(dataDir, name))
	if err != nil {
		return
	}
	doc := struct{ Body any }{body}
	if err := json.Unmarshal(b, &doc); err != nil {
		panic(err) // the file is replaced atomically, so it is valid
	}
}

// oldDisk returns a node and an earlier copy of its disk, chosen so that all other members
// can detect that the copy is outdated. The search starts at node f.A. Both results are nil
// if no such copy exists.
func (w *World) oldDisk(f Fault) (*node, *image) {
	for i := range w.nodes {
		n := w.node(f.A + i)
		var old []image
		for _, img := range n.images {
			if img.inc == n.inc && !n.stale && n.twin == nil && w.recognisable(n, img) {
				old = append(old, img)
			}
		}
		if len(old) > 0 {
			return n, &old[f.N%uint64(len(old))]
		}
	}
	return nil, nil
}

// recognisable reports whether muster can detect that img is an outdated copy of n's disk.
// Three conditions must hold. Every other member has recorded a start of n that is later
// than the copy. No other outdated copy is in use. The cluster never had a single voter,
// which could elect itself without contacting a peer.
func (w *World) recognisable(n *node, img image) bool {
	t := &w.checker
	id := img.inc.NodeID()
	for _, x := range w.nodes {
		if x.stale || x.twin != nil && !x.gone {
			return false
		}
	}
	if _, ok := t.latest.Member(id); !ok || t.hadSingleVoter {
		return false
	}
	for _, m := range t.latest.Members {
		if m.ID != id && !t.owners[m.Incarnation].hasMet(id, img.epoch+1) {
			return false
		}
	}
	return true
}

// hasMet reports whether n's disk records contact with the member id at the given epoch or
// later. A member's epoch increases when it restarts.
func (n *node) hasMet(id cluster.NodeID, epoch uint64) bool {
	if n == nil || n.stale || n.up() && !n.proc.alive() {
		return false
	}
	var peers struct{ Met map[cluster.NodeID]wire.Run }
	read(n.fs, "peers", &peers)
	return peers.Met[id].Epoch >= epoch
}

// restore replaces a member's disk by an older copy, as soon as the cluster can
// survive the loss of that disk.
func (w *World) restore(f Fault) { w.restoreBy(f, w.now+10*second) }

func (w *World) restoreBy(f Fault, until instant) {
	n, img := w.oldDisk(f)
	switch {
	case w.healing || w.now > until:
		return
	case n == nil || !w.ops.mayWipe(n):
		w.after(200*millisecond, "restore", func() { w.restoreBy(f, until) })
		return
	}
	w.saw(diskRestored)
	w.logf("%s gets an image of epoch %d", n.host, img.epoch)
	n.kill()
	n.fs = img.fs.Kill()
	n.repairDisk()
	n.stale = true
	n.start()
}

// clone starts another machine from an earlier copy of a member's disk.
func (w *World) clone(f Fault) {
	n, img := w.oldDisk(f)
	if n == nil || len(w.nodes) >= maxNodes {
		return
	}
	w.saw(diskCloned)
	c := w.add(formation.JoinOnly, w.hosts())
	w.logf("%s is a clone of %s, epoch %d", c.host, n.host, img.epoch)
	c.name, c.zone, c.role, c.twin, c.fs = n.name, n.zone, n.role, n, img.fs.Kill()
	c.start()
}

// move restarts a member with its disk at another address, and sometimes in another zone. The member gets the current
// addresses of all nodes as its seed list, because other members may have moved too.
func (w *World) move(f Fault) {
	n := w.node(f.A)
	if _, ok := w.checker.latest.Member(n.inc.NodeID()); !ok || n.stale || n.twin != nil {
		return
	}
	w.saw(memberMoved)
	n.kill()
	n.moves++
	n.host = fmt.Sprintf("%s-%d", host(slices.Index(w.nodes, n)), n.moves)
	if f.N%2 == 0 {
		n.zone = w.zoneOf(f.B)
	}
	n.mode, n.seeds = formation.JoinOnly, w.hosts()
	n.start()
}

// refusedAsOld handles a process that exited because its peers detected that its disk is an
// outdated copy. The simulated operator restarts the node once, and wipes the disk after
// the second refusal.
func (n *node) refusedAsOld(err error) {
	w := n.w
	switch {
	case !n.stale && n.twin == nil:
		w.fail("%s ended, though its disk is what it was: %v", n.host, err)
	case !n.refused:
		n.refused = true
		w.saw(rolledBackTold)
	case n.twin != nil:
		n.gone = true
		w.saw(rolledBackAgain)
	default:
		w.saw(rolledBackAgain)
		n.wipe()
	}
}
