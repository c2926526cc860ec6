//go:build deploy && linux

package chart

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// container is the only container of a pod. It has its own network, mount and UTS namespaces,
// an address that no pod had before, and a read-only root without a shell.
type container struct {
	pod
	spec    containerSpec
	k       *kubernetes
	id      int32
	ip, dir string
	volumes map[string]string // directories by the name of the volume
	secrets map[string]string // values of the variables that come from Secrets
	process testproc.Process

	wanted, exists  context.Context // end when the deletion of the pod begins, and when it is complete
	terminate, kill context.CancelFunc
}

// lastContainer is the ID of the newest container. IDs must be unique across tests, because the ID is part of the name
// of the container's network link, and the kernel deletes that link asynchronously.
var lastContainer atomic.Int32

func (k *kubernetes) newContainer(p pod) *container {
	c := &container{pod: p, spec: p.Spec.Containers[0], k: k, id: lastContainer.Add(1), volumes: map[string]string{}}
	c.ip, c.dir = fmt.Sprintf("10.99.%d.%d", 1+c.id/256, c.id%256), filepath.Join(k.dir, p.Metadata.UID)
	c.process.Log = c.dir + ".log"
	c.exists, c.kill = context.WithCancel(k.t.Context())
	c.wanted, c.terminate = context.WithCancel(c.exists)
	return c
}

// path returns the API path of an object in the pod's namespace.
func (c *container) path(resource, name string) string {
	return "/api/v1/namespaces/" + c.Metadata.Namespace + "/" + resource + "/" + name
}

// syncVolumes creates the directories of the volumes, and updates those of Secrets.
func (c *container) syncVolumes() error {
	for _, v := range c.Spec.Volumes {
		if c.volumes[v.Name] != "" && v.Secret == nil {
			continue
		}
		var object struct {
			Metadata metadata
			Data     map[string][]byte
			Status   struct{ Token string }
		}
		var err error
		dir, mode := filepath.Join(c.dir, v.Name), os.FileMode(0o755)
		switch {
		case v.PersistentVolumeClaim != nil:
			err = c.k.call("GET", c.path("persistentvolumeclaims", v.PersistentVolumeClaim.ClaimName), "", &object)
			dir, mode = filepath.Join(c.k.dir, object.Metadata.UID), 0o770
		case v.Secret != nil:
			err = c.k.call("GET", c.path("secrets", v.Secret.SecretName), "", &object)
		case v.Projected != nil:
			err = c.k.call("POST", c.path("serviceaccounts", c.Spec.ServiceAccountName)+"/token", "{}", &object)
			object.Data = map[string][]byte{"token": []byte(object.Status.Token), "ca.crt": []byte(c.k.plane.Certificate), "namespace": []byte(c.Metadata.Namespace)}
		}
		if err != nil {
			return err
		}
		err = errors.Join(os.MkdirAll(dir, mode), os.Chmod(dir, mode), os.Chown(dir, 0, c.Spec.SecurityContext.FSGroup))
		fileMode := os.FileMode(0o644)
		if v.Secret != nil && v.Secret.DefaultMode != 0 {
			fileMode = v.Secret.DefaultMode
		}
		for name, content := range object.Data {
			file := filepath.Join(dir, name)
			err = errors.Join(err, os.WriteFile(file+".new", content, fileMode),
				os.Chown(file+".new", 0, c.Spec.SecurityContext.FSGroup), os.Rename(file+".new", file))
		}
		if err != nil {
			return err
		}
		c.volumes[v.Name] = dir
	}
	return nil
}

// readSecrets reads the variables that come from Secrets.
func (c *container) readSecrets() error {
	c.secrets = map[string]string{}
	for _, e := range c.spec.Env {
		if ref := e.ValueFrom.SecretKeyRef; ref != nil {
			var secret struct{ Data map[string][]byte }
			if err := c.k.call("GET", c.path("secrets", ref.Name), "", &secret); err != nil {
				return err
			}
			c.secrets[e.Name] = string(secret.Data[ref.Key])
		}
	}
	return nil
}

// setUp is the script that prepares the namespaces. The bridge is in the network namespace
// of process 1, which is the test. The libraries are for a muster that was built with cgo.
const setUp = `
ip link add eth0 type veth peer name $LINK netns 1
nsenter -t 1 -n ip link set $LINK master pods up
ip addr add $IP/16 dev eth0; ip link set eth0 up; ip link set lo up
echo $POD > /proc/sys/kernel/hostname
mkdir -p $ROOT; mount -t tmpfs tmpfs $ROOT; mkdir $ROOT/etc
printf 'nameserver %s\nsearch %s.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n' $DNS $NAMESPACE > $ROOT/etc/resolv.conf
printf '127.0.0.1 localhost\n%s %s\n' $IP $POD > $ROOT/etc/hosts
attach() { mkdir -p $ROOT$2; mount -o bind,$3 $1 $ROOT$2; }
for lib in /lib /lib64; do [ ! -d $lib ] || attach $lib $lib ro; done
attach $CHART_TEST_DIR/bin /usr/local/bin ro
for m in $MOUNTS; do attach ${m%:*} ${m#*:} rw; done
mount -o remount,ro $ROOT
exec "$@"`

func (c *container) start() error {
	var mounts []string
	for _, m := range c.spec.VolumeMounts {
		mounts = append(mounts, c.volumes[m.Name]+":"+m.MountPath)
	}
	c.process.Env = []string{
		fmt.Sprint("LINK=pod", c.id), "IP=" + c.ip, "DNS=" + gateway, "POD=" + c.Metadata.Name, "NAMESPACE=" + c.Metadata.Namespace,
		"ROOT=" + c.dir + "/root", "MOUNTS=" + strings.Join(mounts, " "),
	}
	command := c.command(slices.Concat(c.spec.Command, c.spec.Args))
	return c.process.Start("unshare", append([]string{"--net", "--mount", "--uts", "sh", "-ec", setUp, "sh"}, command...)...)
}

// exec runs a command in the running container, like kubectl exec.
func (c *container) exec(args ...string) (string, error) {
	return try("", "nsenter", append([]string{"-t", fmt.Sprint(c.process.PID()), "--net", "--mount", "--uts"}, c.command(args)...)...)
}

// earlierImage matches the images that founded a cluster with an open port. Today's program stands in for them.
var earlierImage = regexp.MustCompile(`/muster:0\.[1-6]\.`)

// command returns a command line that runs args with the container's root, user and environment.
func (c *container) command(args []string) []string {
	line := []string{"env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "MUSTER_CONTAINER=true", "KUBERNETES_SERVICE_HOST=" + testkube.Host, "KUBERNETES_SERVICE_PORT=6443"}
	if earlierImage.MatchString(c.spec.Image) {
		line = append(line, "MUSTER_ALLOW_UNAUTHENTICATED=true")
	}
	fields := map[string]string{"metadata.name": c.Metadata.Name, "spec.nodeName": c.Spec.NodeName}
	references := []string{"$$", "$"}
	for _, e := range c.spec.Env {
		value := strings.NewReplacer(references...).Replace(e.Value) + fields[e.ValueFrom.FieldRef.FieldPath] + c.secrets[e.Name]
		line, references = append(line, e.Name+"="+value), append(references, "$("+e.Name+")", value)
	}
	user := c.Spec.SecurityContext
	line = append(line, "chroot", fmt.Sprintf("--userspec=+%d:+%d", user.RunAsUser, user.RunAsGroup), fmt.Sprint("--groups=+", user.FSGroup), c.dir+"/root")
	for _, arg := range args {
		line = append(line, strings.NewReplacer(references...).Replace(arg))
	}
	return line
}
