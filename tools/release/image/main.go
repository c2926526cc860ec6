// Command image builds muster's container image without a daemon or a base image. It
// writes an archive for `docker load` and `podman load`. The same input always produces
// the same archive.
//
// With -kubeadm, it builds the image for kubeadm, which has the same files.
package main

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"flag"
	"io"
	"log"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

var (
	repo     = flag.String("repository", "", "name of the image, without a tag")
	version  = flag.String("version", "", "version of muster")
	kubeadm  = flag.String("kubeadm", "", "build the image for kubeadm, whose tag begins with this version of etcd")
	arch     = flag.String("arch", "amd64", "architecture of the programs")
	commit   = flag.String("commit", "", "commit that was built")
	epoch    = flag.Int64("time", 0, "time of the commit, in Unix seconds")
	muster   = flag.String("muster", "", "path of the program muster")
	etcdctl  = flag.String("etcdctl", "", "path of the program etcdctl")
	licenses = flag.String("licenses", "", "file with the licenses of both programs")
	level    = flag.Int("compression", 6, "gzip level of the layer, from 0 to 9")
	output   = flag.String("o", "", "archive to write")
)

const (
	binMuster  = "/usr/local/bin/muster"
	binEtcdctl = "/usr/local/bin/etcdctl"
	entrypoint = "/usr/local/bin/entrypoint"
	home       = "/var/lib/muster"
	uid        = 65532
)

// links maps the image's symbolic links to their targets. The muster binary picks a command based on the name under
// which it is invoked; see server/cli/internal/servecmd.
var links = map[string]string{
	entrypoint:               binMuster,
	"/usr/local/bin/etcd":    binMuster,
	"/usr/local/bin/etcdutl": binMuster,

	"/opt/bitnami/etcd/bin/etcd":               binMuster,
	"/opt/bitnami/etcd/bin/etcdctl":            binEtcdctl,
	"/opt/bitnami/scripts/etcd/entrypoint.sh":  binMuster,
	"/opt/bitnami/scripts/etcd/healthcheck.sh": binMuster,
	"/opt/bitnami/scripts/etcd/run.sh":         binMuster,
}

// writable lists the image's world-writable directories: the usual mount points for etcd volumes, plus one for backups.
// A new named volume inherits its mount point's mode, so the container can run as any user.
var writable = []string{
	home, "/tmp", "/bitnami/etcd", "/bitnami/etcd/data", "/data", "/default.etcd",
	"/etcd", "/etcd-data", "/etcd_data", "/var/etcd", "/var/lib/etcd", "/var/backups/muster",
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal("image: ", err)
	}
}

func run() error {
	tag, settings := *repo+":"+*version, config()
	if *kubeadm != "" {
		// Adapt the image to kubeadm, which appends /etcd to the repository name. The image runs as root because root
		// owns kubeadm's files, and declares no volume because kubeadm mounts the data directory.
		tag = *repo + "/etcd:" + kubeadmTag(*kubeadm, *version)
		settings.User, settings.WorkingDir, settings.Volumes = "0:0", "/", nil
	}
	ref, err := name.NewTag(tag)
	if err != nil {
		return err
	}
	created := v1.Time{Time: time.Unix(*epoch, 0).UTC()}
	files, err := rootFiles()
	if err != nil {
		return err
	}
	layer, err := newLayer(files, created.Time)
	if err != nil {
		return err
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: *arch, Created: created, RootFS: v1.RootFS{Type: "layers"}, Config: settings,
	})
	if err != nil {
		return err
	}
	if image, err = mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: created}}); err != nil {
		return err
	}
	return tarball.WriteToFile(*output, ref, image)
}

// kubeadmTag returns the image tag for kubeadm, such as 3.7.3-muster.0.5.0.
//
// kubeadm parses the tag as etcd's semantic version. It uses the version to choose flags, and never upgrades to a lower
// one. So the tag starts with the etcd version, and sorts above Kubernetes' own tags such as 3.7.3-0. A muster
// pre-release suffix is attached with "_", which makes kubeadm ignore it; with "-" it would sort above the final
// release.
func kubeadmTag(etcd, muster string) string {
	return etcd + "-muster." + strings.Replace(muster, "-", "_", 1)
}

func config() v1.Config {
	return v1.Config{
		Entrypoint:   []string{entrypoint},
		User:         "65532:65532",
		WorkingDir:   home,
		Volumes:      map[string]struct{}{home: {}},
		Env:          []string{"PATH=/usr/local/bin", "MUSTER_CONTAINER=true"},
		ExposedPorts: map[string]struct{}{"2379/tcp": {}, "2380/tcp": {}, "2381/tcp": {}},
		Healthcheck: &v1.HealthConfig{
			// Check only that the process is alive. A check that needs a quorum would never pass in Docker Swarm:
			// members find each other by DNS, and Swarm publishes a task's name only once the task is healthy. Swarm
			// also ends a task that is unhealthy after the start period.
			Test:     []string{"CMD", binMuster, "healthcheck", "--live"},
			Interval: 5 * time.Second, Timeout: 5 * time.Second, StartPeriod: 30 * time.Minute, Retries: 3,
		},
		Labels: map[string]string{
			"org.opencontainers.image.title":       "muster",
			"org.opencontainers.image.description": "A replicated key-value store that speaks the etcd v3 API",
			"org.opencontainers.image.source":      "https://github.com/musterhq/muster",
			"org.opencontainers.image.licenses":    "Apache-2.0",
			"org.opencontainers.image.version":     *version,
			"org.opencontainers.image.revision":    *commit,
		},
	}
}

// file is a file, link or directory of the image.
type file struct {
	tar.Header
	content []byte
}

func regular(mode int64, content []byte) file {
	return file{tar.Header{Typeflag: tar.TypeReg, Mode: mode, Size: int64(len(content))}, content}
}

// rootFiles returns the root file system of the image, by absolute path.
func rootFiles() (map[string]file, error) {
	files := map[string]file{
		"/etc/passwd": regular(0o644, []byte("root:x:0:0::/:/sbin/nologin\nmuster:x:65532:65532::"+home+":/sbin/nologin\n")),
		"/etc/group":  regular(0o644, []byte("root:x:0:\nmuster:x:65532:\n")),

		"/etc/ssl/certs/ca-certificates.crt": regular(0o644, rootCertificates()),
	}
	for _, f := range []struct {
		from, to string
		mode     int64
	}{{*muster, binMuster, 0o755}, {*etcdctl, binEtcdctl, 0o755}, {*licenses, "/usr/share/doc/muster/licenses.txt", 0o644}} {
		content, err := os.ReadFile(f.from)
		if err != nil {
			return nil, err
		}
		files[f.to] = regular(f.mode, content)
	}
	for link, target := range links {
		if path.Dir(link) == path.Dir(target) {
			target = path.Base(target) // so that the link also works in an unpacked image
		}
		files[link] = file{Header: tar.Header{Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: target}}
	}
	for _, dir := range writable {
		files[dir] = file{Header: tar.Header{Typeflag: tar.TypeDir, Mode: 0o1777, Uid: uid, Gid: uid}}
	}
	for _, p := range slices.Collect(maps.Keys(files)) {
		for dir := path.Dir(p); dir != "/"; dir = path.Dir(dir) {
			if _, ok := files[dir]; !ok {
				files[dir] = file{Header: tar.Header{Typeflag: tar.TypeDir, Mode: 0o755}}
			}
		}
	}
	return files, nil
}

// rootCertificates returns, in PEM format, the certificate authorities that Mozilla trusts
// without constraints.
func rootCertificates() []byte {
	var all []byte
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			all = append(all, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return all
}

func newLayer(files map[string]file, modified time.Time) (v1.Layer, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, p := range slices.Sorted(maps.Keys(files)) {
		f := files[p]
		f.Name, f.ModTime = p[1:], modified
		if err := w.WriteHeader(&f.Header); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.content); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil }
	return tarball.LayerFromOpener(open, tarball.WithCompressedCaching, tarball.WithCompressionLevel(*level))
}
