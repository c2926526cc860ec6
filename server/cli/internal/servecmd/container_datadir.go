package servecmd

import (
	"cmp"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// The data directory defaults to that of Bitnami's image, where users mount their volume. But earlier muster releases
// obeyed ETCD_DATA_DIR, and ignored ETCD_CFG_... if there was a configuration file. A member created by such a release
// must keep its directory, or it would serve an empty store.

// bitnamiDataDir returns the data directory to use when muster replaces Bitnami's etcd image, or "" for etcd's default.
// It takes the value of ETCD_DATA_DIR. Bitnami's image ignores that variable, so muster honors it only in special
// cases, such as when the directory already holds data.
func (s *containerSettings) bitnamiDataDir(given string) string {
	hasVolume, usual := s.inVolume(bitnamiData), bitnamiData
	if !hasVolume && s.mounted(home) {
		usual = "" // etcd's default is in that volume
	}
	switch {
	case given == "":
		return usual
	case path.Clean(given) == bitnamiVolume, path.Clean(given) == bitnamiData:
		return bitnamiData
	case s.cfg["data-dir"] != "", !hasVolume && s.inVolume(given):
		return given
	case s.hasData(given):
		s.noteKept(given, bitnamiData)
		return given
	}
	s.note("ETCD_DATA_DIR=%s has no effect, as in Bitnami's image: remove it, or use ETCD_CFG_DATA_DIR", given)
	return usual
}

// mergeInto merges the ETCD_CFG_* environment variables into a configuration file's settings, and chooses the data
// directory. It does nothing outside muster's container image.
func (s *containerSettings) mergeInto(file map[string]string) {
	if !InContainer(s.Env) {
		return
	}
	dataDir := func() string { return cmp.Or(file["data-dir"], cmp.Or(file["name"], "default")+".etcd") }
	previous := dataDir()
	maps.Copy(file, s.cfg)
	if file["data-dir"] == "" && s.inVolume(bitnamiData) {
		file["data-dir"] = bitnamiData
	}
	if s.hasData(previous) && s.abs(dataDir()) != s.abs(previous) {
		s.noteKept(previous, dataDir())
		file["data-dir"] = previous
	}
}

// noteKept adds a log message saying that the member stays in dir, which holds its data, instead of moving to the
// preferred directory.
func (s *containerSettings) noteKept(dir, wanted string) {
	s.note("using %s instead of %s, because it has this member's data", s.abs(dir), s.abs(wanted))
	if !s.inVolume(dir) {
		s.note("%s is not in a volume, and will be lost with this container: stop the member, and move the data to a volume at %s",
			s.abs(dir), s.abs(wanted))
	}
}

// hasData reports whether dir may be a data directory of muster or of etcd.
func (s *containerSettings) hasData(dir string) bool {
	return slices.ContainsFunc([]string{"identity", "state", "machine", "member"}, func(name string) bool {
		_, err := os.Lstat(filepath.Join(s.abs(dir), name))
		return !fsys.IsMissing(err)
	})
}

// inVolume reports whether a volume is mounted at dir or at a parent other than the root.
func (s *containerSettings) inVolume(dir string) bool {
	for dir = s.abs(dir); dir != path.Dir(dir); dir = path.Dir(dir) {
		if s.mounted(dir) {
			return true
		}
	}
	return false
}

// abs returns dir as an absolute path, resolved against the member's working directory.
func (s *containerSettings) abs(dir string) string {
	if path.IsAbs(dir) {
		return path.Clean(dir)
	}
	return path.Join(s.WorkDir, dir)
}
