package servecmd

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// etcd's default data directory is relative to the working directory, and other paths in its settings may be too. A
// container doesn't show which image it ran before, so muster looks for the data below each image's working directory.

// imageDirs returns the working directories of the images that may have run with this container's volumes.
func imageDirs(mounted func(dir string) bool) []string {
	dirs := []string{
		"/var/lib/etcd", // etcd's image since 3.4.24 and 3.5.7
		"/",             // etcd's earlier images
	}
	const bitnami = "/opt/bitnami/etcd"
	if (&containerSettings{mounted: mounted}).inVolume(bitnami) { // that volume would have hidden the programs of Bitnami's image
		return dirs
	}
	return append(dirs, bitnami)
}

// workDirs returns the directories to which relative paths may refer, beginning with the default.
func workDirs(env map[string]string, mounted func(dir string) bool) []string {
	switch {
	case !InContainer(env):
	case fsys.SamePath(".", "/"): // the image for kubeadm
		return append([]string{"/"}, imageDirs(mounted)...)
	case fsys.SamePath(".", home):
		usual := home
		switch {
		case mounted(bitnamiVolume):
			usual = bitnamiVolume
		case mounted("/var/lib/etcd"):
			usual = "/var/lib/etcd"
		case mounted("/default.etcd"):
			usual = "/"
		}
		return slices.Concat([]string{usual}, imageDirs(mounted), []string{home})
	}
	return []string{"."} // the user has chosen the working directory
}

// etcdStart is the result of parsing etcd's settings in one working directory.
type etcdStart struct {
	*etcdflags.Result
	flags    *serveflags.Flags
	settings *containerSettings
}

// dataDir returns the absolute path of the data directory.
func (e etcdStart) dataDir() string { return e.settings.abs(e.flags.Server.Node.DataDir) }

// parseEtcdIn changes to a working directory, and parses etcd's settings there.
func parseEtcdIn(dir string, args []string, env map[string]string, mounted func(string) bool) (e etcdStart, err error) {
	if dir != "." {
		if err := os.Chdir(dir); err != nil {
			return e, err
		}
	}
	if e.settings, err = etcdSettings(env, mounted); err == nil {
		e.flags, e.Result, err = parseServe(args, env, e.settings)
	}
	if err != nil {
		return e, cmdline.Usagef("%w", err)
	}
	return e, nil
}

// parseEtcd parses etcd's settings, and changes to the working directory below which the member's data is. It returns
// an error if it finds data that the member would not use. dirs is the result of [workDirs].
func parseEtcd(dirs, args []string, env map[string]string, mounted func(string) bool) (etcdStart, error) {
	e, err := parseEtcdIn(dirs[0], args, env, mounted)
	for _, dir := range dirs[1:] {
		if err == nil {
			break
		}
		if next, nextErr := parseEtcdIn(dir, args, env, mounted); nextErr == nil { // a relative --config-file exists in dir
			e, err = next, nil
		}
	}
	if err != nil || len(dirs) == 1 {
		return e, err
	}
	s, relative := e.settings, e.flags.Server.Node.DataDir
	if relative == bitnamiData && !s.hasData(relative) { // people also set Bitnami's variables for etcd's image, which ignores them
		relative = cmp.Or(env["ETCD_DATA_DIR"], e.flags.Server.Node.Name+".etcd")
	}
	if path.IsAbs(relative) {
		i := slices.IndexFunc(dirs, func(dir string) bool { return etcddir.HasLog(path.Join(dir, e.WALDir)) })
		if e.WALDir == "" || path.IsAbs(e.WALDir) || i < 0 {
			return e, nil
		}
		return parseEtcdIn(dirs[i], args, env, mounted)
	}
	var found []string
	chosen := s.WorkDir
	for _, dir := range dirs {
		data := path.Join(dir, relative)
		if s.hasData(data) && !slices.ContainsFunc(found, func(f string) bool { return f == data || fsys.SamePath(f, data) }) {
			found, chosen = append(found, data), dir
		}
	}
	// The image of another vendor may have set ETCD_DATA_DIR to a volume such as /var/lib/etcd.
	if i := slices.IndexFunc(dirs[1:], takeover.IsDirectory); i >= 0 && len(found) == 0 {
		return e, refuseDataDirs(dirs[i+1 : i+2])
	}
	if len(found) == 0 && slices.Contains(dirs, home) && s.WorkDir == dirs[0] && relative == e.flags.Server.Node.DataDir {
		chosen = s.volumeFor(dirs, relative)
		_ = os.MkdirAll(chosen, 0o755) // a volume at a parent may hide the directory; parseEtcdIn reports an error
	}
	if chosen != s.WorkDir && len(found) < 2 {
		if e, err = parseEtcdIn(chosen, args, env, mounted); err != nil {
			return e, err
		}
	}
	if len(found) == 0 || len(found) == 1 && fsys.SamePath(found[0], e.dataDir()) {
		return e, nil
	}
	return e, refuseDataDirs(found)
}

// volumeFor returns the first of the working directories that puts a new, relative data directory into a volume that
// the user has mounted. The image's own volume doesn't count, because a new container usually gets an empty one.
func (s *containerSettings) volumeFor(dirs []string, relative string) string {
	i := slices.IndexFunc(dirs, func(dir string) bool { return dir != home && s.inVolume(path.Join(dir, relative)) })
	return dirs[max(i, 0)]
}

// NewDataDir returns where etcdutl creates the data directory dir. In the container image, it resolves a relative path
// as a new member does.
func NewDataDir(env map[string]string, dir string) string {
	dirs := workDirs(env, isMounted)
	if path.IsAbs(dir) || !slices.Contains(dirs, home) {
		return dir
	}
	return path.Join((&containerSettings{mounted: isMounted}).volumeFor(dirs, dir), dir)
}

// refuseDataDirs returns an error that lists the possible data directories, and asks the user to choose.
func refuseDataDirs(found []string) error {
	var list strings.Builder
	for _, dir := range found {
		if _, err := os.Stat(etcddir.Database(dir)); err != nil && !fsys.IsMissing(err) {
			return fmt.Errorf("can't tell whether %s has this member's data: %w", dir, err)
		}
		holds := "etcd's data, which muster has not imported"
		if started := recovery.LastStart(dir); !started.IsZero() {
			holds = "data on which muster last started at " + started.UTC().Format(time.RFC3339)
		}
		fmt.Fprintf(&list, "\n  %s has %s", dir, holds)
	}
	return cmdline.WithHint(fmt.Errorf("%w: the settings don't say which data directory is this member's:%s", muster.ErrData, &list),
		"Give the absolute path of the directory to serve: as data-dir in the configuration file if there is one, and\n"+
			"otherwise in --data-dir or ETCD_DATA_DIR. No other directory is changed, or merged into it.")
}
