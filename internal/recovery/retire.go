package recovery

import (
	"time"

	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// StoredName returns the name of the node in dir, or "" if it is unknown. It changes nothing, and works while the node
// runs.
func StoredName(dir string) string {
	d, err := datadir.Open(dir, datadir.Options{DryRun: true})
	if err != nil {
		return ""
	}
	return d.Identity().Name
}

// LastStart returns the time at which the node in dir was last started, or was restored if it has not run yet. It
// returns the zero time if dir has no node or can't be read. Unlike [Inspect], it opens no file, so it also works if
// the node runs or is damaged.
func LastStart(dir string) time.Time {
	t, _, _ := datadir.LastStart(fsys.OS, dir)
	return t
}

// Obstacle returns the name of a file that prevents a restore into dir. It returns "" if there is none, or if dir can't
// be read.
func Obstacle(dir string) string {
	name, _ := datadir.Obstacle(fsys.OS, dir)
	return name
}

// Retire moves a stopped node's files into a new subdirectory of dir, to free dir for a new node or a restore; see
// [datadir.Retire]. Errors: ErrData if the node is running, ErrDisk.
func Retire(dir, name string, forRestore bool) (moved bool, err error) {
	moved, err = datadir.Retire(fsys.OS, dir, name, forRestore)
	return moved, Classify(err)
}

// MarkIncomplete keeps new nodes from starting in dir until a restore has succeeded; see [datadir.MarkIncomplete].
func MarkIncomplete(dir string, evenWithNode bool) (undo func(), err error) {
	undo, err = datadir.MarkIncomplete(fsys.OS, dir, evenWithNode)
	return undo, Classify(err)
}
