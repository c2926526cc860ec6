//go:build deploy && linux

package kubeadm

import (
	"context"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/server"
)

// The releases that .ci/install installs, and the etcd that the older kubeadm chooses.
const (
	oldKubernetes = "1.33.4"
	newKubernetes = "1.34.3"
	oldEtcd       = "3.5.21"
)

// The images of the store. nextImage has the same program as musterImage. Its version is higher as a number, but not as a text.
const (
	repository  = "ghcr.io/musterhq/muster"
	nextVersion = "0.100.0"
	nextTag     = server.EtcdVersion + "-muster." + nextVersion
	nextImage   = repository + "/etcd:" + nextTag
	etcdImage   = "registry.k8s.io/etcd:" + oldEtcd + "-0"
)

var musterImage = repository + "/etcd:" + server.EtcdVersion + "-muster." + strings.Replace(muster.Version, "-", "_", 1)

// build puts all that the nodes need into dir.
func build(ctx context.Context, dir string) error {
	for _, program := range []struct{ module, name, pkg string }{
		{"", "muster", "./cmd/muster"},
		{"tools/release", "etcdctl", "go.etcd.io/etcd/etcdctl/v3"},
		{"tools/release", "image", "./image"},
	} {
		if err := testproc.Build(ctx, filepath.Join(root, program.module), filepath.Join(dir, program.name), program.pkg); err != nil {
			return err
		}
	}
	return command("env", "ARCH="+runtime.GOARCH, "REPOSITORY="+repository, "ETCD_VERSION="+server.EtcdVersion,
		"VERSION="+muster.Version, "NEXT_VERSION="+nextVersion, "OLD="+oldKubernetes, "NEW="+newKubernetes, "OLD_ETCD="+oldEtcd,
		"testdata/build", root, dir)
}
