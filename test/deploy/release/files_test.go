//go:build deploy && linux

package release_test

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestReleaseIsComplete(t *testing.T) {
	targets := []string{"linux_amd64.tar.gz", "image_amd64.tar", "kubeadm_amd64.tar"}
	files := []string{
		"muster_" + version + "_amd64.deb", "muster-" + version + "-1.x86_64.rpm", "muster-" + version + ".tgz",
		"muster.yaml", "compose.yaml", "compose-prometheus.yaml", "alerts.yaml", "dashboard.json", "prometheus.yaml",
	}
	if os.Getenv("QUICK") == "" {
		targets = append(targets, "linux_arm64.tar.gz", "image_arm64.tar", "darwin_amd64.tar.gz", "darwin_arm64.tar.gz", "windows_amd64.zip", "windows_arm64.zip")
		targets = append(targets, "linux_armv5.tar.gz", "kubeadm_arm64.tar")
		files = append(files, "muster_"+version+"_arm64.deb", "muster-"+version+"-1.aarch64.rpm")
	}
	for _, target := range targets {
		name := "muster_" + version + "_" + target
		files = append(files, name, name+".spdx.json")
		run(t, "grep", "-q", "pkg:golang/go.etcd.io/raft", dist(t, name+".spdx.json"))
	}
	verified := run(t, "env", "-C", dist(t, "."), "LC_ALL=C", "sha256sum", "--check", "checksums.txt")
	for _, name := range files {
		contains(t, "\n"+verified, "\n"+name+": OK")
	}
	for _, file := range []string{dist(t, "muster.yaml"), dist(t, "compose.yaml"), repository + "/contrib/compose/compose.yaml"} {
		run(t, "grep", "-qF", image, file)
	}
}

const archiveName = "muster_" + version + "_linux_" + runtime.GOARCH

// unpack unpacks the archive for this machine, and returns its directory.
func unpack(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "tar", "-C", dir, "-xf", dist(t, archiveName+".tar.gz"))
	return filepath.Join(dir, archiveName)
}

func TestArchive(t *testing.T) {
	dir := unpack(t)
	contains(t, run(t, dir+"/muster", "version"), "muster "+version, "\ncommit ", "\ndate 20")
	contains(t, run(t, "zcat", dir+"/man/muster-serve.1.gz"), `\-\-seeds`)
	contains(t, run(t, "bash", "-ec", `. "$0"; complete -p muster`, dir+"/completions/muster.bash"), "muster")
	run(t, "grep", "-q", "cockroachdb/pebble", dir+"/licenses.txt")
}

// One reachable call of reflect's Method, or of MethodByName with a variable, makes the linker keep all exported
// methods. That costs a member several MB of memory. With -ldflags=-dumpdep, the caller is marked <ReflectMethod>.
func TestLinkerRemovesUnusedMethods(t *testing.T) {
	program, err := os.ReadFile(unpack(t) + "/muster")
	if err != nil {
		t.Fatal(err)
	}
	const unused = "regexp.(*Regexp).FindReaderSubmatchIndex"
	want := os.Getenv("QUICK") != "" // a quick build has gRPC's trace pages, whose templates make such a call
	if got := bytes.Contains(program, []byte(unused)); got != want {
		t.Errorf("the program contains the unused method %s: %v, want %v", unused, got, want)
	}
}

// The pages link to each other, so a release needs the subfolders of docs too.
func TestReleaseHasTheWholeManual(t *testing.T) {
	run(t, "diff", "-r", repository+"/docs", unpack(t)+"/docs")
	listing := run(t, "dpkg-deb", "--contents", dist(t, "muster_"+version+"_amd64.deb"))
	for name := range strings.FieldsSeq(run(t, "git", "-C", repository+"/docs", "ls-files")) {
		contains(t, listing, "/usr/share/doc/muster/"+name)
	}
}

// The go command refuses to install a module that has replace directives or invalid file
// names, although such a module builds in a checkout.
func TestGoInstallFromGit(t *testing.T) {
	t.Parallel()
	const module = "github.com/musterhq/muster"
	dir := t.TempDir()
	run(t, "git", "clone", "--quiet", "--bare", "--no-tags", "--single-branch", repository, dir+"/muster.git")
	writeFile(t, dir+"/gitconfig", "[url \"file://"+dir+"/muster.git\"]\ninsteadOf = https://"+module+"\n")
	// The installation takes all dependencies from the module cache, and needs no network.
	run(t, "go", "mod", "graph") // adds the go.mod files that a build does not need
	cache := run(t, "go", "env", "GOMODCACHE")
	// The dependencies are compiled already. muster is compiled again for each commit, so it is not optimized.
	run(t, "env", "-C", dir, "GIT_CONFIG_GLOBAL="+dir+"/gitconfig", "GOBIN="+dir, "GOPRIVATE="+module,
		"GOMODCACHE="+dir+"/modules", "GOPROXY=file://"+cache+"/cache/download", "GOSUMDB=off", "CGO_ENABLED=0",
		"go", "install", "-modcacherw", "-trimpath", "-gcflags="+module+"/...=-N -l -dwarf=false", "-ldflags=-w",
		module+"/cmd/muster@latest")
	contains(t, run(t, dir+"/muster", "version"), "muster "+version, "\ncommit "+run(t, "git", "rev-parse", "HEAD")[:12], "\ndate 20")
}
