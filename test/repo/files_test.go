package repo_test

import (
	"go/ast"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// fsysFolders lists the folders whose packages reach files only through package fsys.
const fsysFolders = ". admin kv server internal/core internal/kv internal/node internal/recovery internal/startup internal/storage"

// fileCall matches the names through which a package would bypass package fsys.
var fileCall = regexp.MustCompile(`^(os\.(Ch(dir|mod|own|times)|CopyFS|Create.*|DirFS|Link|Lstat|Mkdir.*|Open.*|` +
	`Read(Dir|File|link)|Remove.*|Rename|SameFile|Stat|Symlink|Truncate|WriteFile)|` +
	`filepath\.(EvalSymlinks|Glob|Walk.*)|vfs\.Default)$`)

// realFiles lists the folders and files that may use the files of the operating system, and why.
var realFiles = map[string]string{
	"internal/storage/fsys":                      "it implements the file system",
	"internal/storage/datadir/datadir.go":        "it resolves symbolic links",
	"internal/storage/snapshot/draft.go":         "it recognises hard links",
	"internal/kv/storefs":                        "it implements the file system for Pebble",
	"server/internal/etcd/etcddir":               "it reads the data directory of etcd",
	"server/internal/etcd/takeover":              "it manages the data directory of etcd",
	"server/internal/etcd/etcdflags/initial.go":  "it looks for the files of etcd",
	"server/internal/etcd/etcdflags/solitary.go": "its record must outlive the data directory",
	"server/internal/config/token.go":            "it reads a file of the configuration",
	"internal/kv/etcdsnap/realfile.go":           "bbolt needs a real file",
	"server/internal/backup/target/directory.go": "it resolves symbolic links",
	"server/internal/backup/target/profile.go":   "the SDK of AWS reads real files",
	"internal/node/statehash/replay.go":          "it reads the executable",
	"internal/kv/options.go":                     "it sets the default",
	"internal/kv/engine/osfs_other.go":           "it is the default",
	"internal/kv/engine/osfs_windows.go":         "it is the default",
	"server/restore.go":                          "it reads the file that a user names",
	"server/cli":                                 "commands read the files that a user names",
	"server/internal/testkit":                    "only tests use it",
	"server/internal/clientport/audit/file.go":   "it opens pipes, and appends beside other writers",
	"server/internal/clientport/etcdapi/jwt.go":  "it reads a file of the configuration",
}

// mostRealCalls is the limit for a file in realFiles that otherwise uses package fsys.
const mostRealCalls = 1

// TestFilesGoThroughTheSeam: tests give a member a disk that fills up and loses power. A file that the member
// reaches in another way escapes those faults.
func TestFilesGoThroughTheSeam(t *testing.T) {
	t.Chdir(root)
	limited := []string{"server/internal/backup/target/directory.go", "server/internal/clientport/audit/file.go"}
	exempt := slices.Collect(maps.Keys(realFiles))
	for _, p := range parseTree(t) {
		inFolder := func(folder string) bool { return within(p.path, folder) }
		if !slices.ContainsFunc(strings.Fields(fsysFolders), inFolder) || slices.ContainsFunc(exempt, inFolder) {
			continue
		}
		for _, f := range p.files {
			name, calls := filepath.ToSlash(p.fset.Position(f.Pos()).Filename), 0
			for n := range ast.Preorder(f) {
				call := qualifiedName(n)
				if !fileCall.MatchString(call) {
					continue
				}
				if calls++; realFiles[name] == "" || slices.Contains(limited, name) && calls > mostRealCalls {
					t.Errorf("%s: %s bypasses the file system of the context; use package fsys", p.fset.Position(n.Pos()), call)
				}
			}
		}
	}
}

// qualifiedName returns "pkg.Name" if n has that form, and "" otherwise.
func qualifiedName(n ast.Node) string {
	if s, ok := n.(*ast.SelectorExpr); ok {
		if x, ok := s.X.(*ast.Ident); ok {
			return x.Name + "." + s.Sel.Name
		}
	}
	return ""
}
