package servecmd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster"
)

// A member must never start empty while a directory that etcd may have used has data. The directories own, new and old
// stand for the working directories of muster's image, and of a new and an old image of etcd.
func TestDataIsFoundBelowEachWorkingDirectory(t *testing.T) {
	const db = "/member/snap/db"
	for name, tt := range map[string]struct {
		args, env, files string
		want             string // the working directory; "" for a refusal
	}{
		"no data":                 {want: "own"},
		"default":                 {files: "old/default.etcd" + db, want: "old"},
		"name":                    {args: "--name a", files: "new/a.etcd" + db, want: "new"},
		"another member's data":   {args: "--name a", files: "new/b.etcd" + db, want: "own"},
		"flag":                    {args: "--data-dir ./x/y", files: "old/x/y" + db, want: "old"},
		"variable":                {env: "ETCD_DATA_DIR=x", files: "new/x" + db, want: "new"},
		"configuration file":      {args: "--config-file c.yaml", files: "old/c.yaml old/default.etcd" + db, want: "old"},
		"only a relative log":     {args: "--data-dir /x --wal-dir w", files: "old/w/0000000000000000-0000000000000000.wal", want: "old"},
		"muster's own data":       {files: "own/default.etcd/state", want: "own"},
		"a file in its place":     {files: "old/default.etcd new/default.etcd" + db, want: "new"},
		"beside an earlier store": {files: "own/default.etcd/state old/default.etcd" + db},
		"two directories of etcd": {files: "new/default.etcd" + db + " old/default.etcd" + db},
		"a vendor's variable":     {files: "old" + db},
		"the same, after a start": {files: "own/default.etcd/state old" + db, want: "own"},
		"absolute":                {args: "--data-dir /x", files: "old/x" + db, want: "own"},
		"Bitnami's default":       {env: "ALLOW_NONE_AUTHENTICATION=yes", files: "old/default.etcd" + db},
		"Bitnami's variable":      {env: "ALLOW_NONE_AUTHENTICATION=yes ETCD_DATA_DIR=x", files: "old/x" + db, want: "old"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			t.Chdir(root)
			dirs := []string{root + "/own", root + "/new", root + "/old"}
			for _, dir := range dirs {
				os.Mkdir(dir, 0o700)
			}
			for file := range strings.FieldsSeq(tt.files) {
				os.MkdirAll(filepath.Dir(file), 0o700)
				os.WriteFile(file, nil, 0o600)
			}
			_, err := parseEtcd(dirs, strings.Fields(tt.args), environment("MUSTER_CONTAINER=true "+tt.env), func(string) bool { return false })
			if tt.want == "" {
				if !errors.Is(err, muster.ErrData) || !strings.Contains(err.Error(), root+"/old") {
					t.Errorf("got %v, want a refusal that names the data", err)
				}
			} else if got, _ := os.Getwd(); err != nil || filepath.Base(got) != tt.want {
				t.Errorf("the working directory is %s, %v; want %s", got, err, tt.want)
			}
		})
	}
}

func TestNewDataGoesToTheUsersVolume(t *testing.T) {
	for volume, want := range map[string]string{
		"/a.etcd": "/", "/var/lib/etcd/a.etcd": "/var/lib/etcd", "/var/lib": "/var/lib/etcd", "/b.etcd": home,
		"/opt": home, "/opt/bitnami/etcd/a.etcd": "/opt/bitnami/etcd",
	} {
		s := &containerSettings{mounted: func(dir string) bool { return dir == volume || dir == home }}
		dirs := append(append([]string{home}, imageDirs(s.mounted)...), home)
		if got := s.volumeFor(dirs, "a.etcd"); got != want {
			t.Errorf("with a volume at %s, the working directory is %s, want %s", volume, got, want)
		}
	}
}
