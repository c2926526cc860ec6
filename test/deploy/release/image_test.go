//go:build deploy && linux

package release_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/server"
)

const image = "ghcr.io/musterhq/muster:" + version

// withPodman is like isolated, and also loads the image into an empty podman.
func withPodman(t *testing.T, programs ...string) bool {
	t.Helper()
	if !isolated(t, append(programs, "podman", "crun", "iptables")...) {
		return false
	}
	writeFile(t, "/run/containers.conf", `
[containers]
cgroups = "disabled"
log_driver = "k8s-file"
http_proxy = false
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "none"
pull_policy = "never"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
`)
	t.Setenv("CONTAINERS_CONF", "/run/containers.conf")
	t.Setenv("STORAGE_DRIVER", "overlay")
	run(t, "mount", "-t", "tmpfs", "none", "/var/lib") // podman keeps images and volumes there
	run(t, "podman", "load", "-i", dist(t, "muster_"+version+"_image_"+runtime.GOARCH+".tar"))
	return true
}

// podman returns a command line of podman. The arguments are separated by spaces, and
// IMAGE stands for the image.
func podman(args string) []string {
	return strings.Fields("podman " + strings.ReplaceAll(args, "IMAGE", image))
}

// restricted are the flags for a container without privileges.
const restricted = " --read-only --read-only-tmpfs=false --cap-drop=ALL --security-opt=no-new-privileges "

func startContainer(t *testing.T, name, args string) {
	t.Helper()
	run(t, podman("run -d --name "+name+restricted+args)...)
	logOnFailure(t, podman("logs --tail 15 "+name)...)
}

// awaitHealthy runs the image's health check until it succeeds.
func awaitHealthy(t *testing.T, name string) {
	t.Helper()
	await(t, "", command(podman("healthcheck run "+name)...))
}

// Each deployment must become healthy, stop cleanly, and find its data in a new container.
func TestImageKeepsDataInUsualDeployments(t *testing.T) {
	if !withPodman(t) {
		return
	}
	ca := testcert.New(t, "ca")
	pair := ca.Issue("member", -time.Hour, time.Hour)
	for from, to := range map[string]string{ca.File: "ca", pair.Cert: "cert", pair.Key: "key"} {
		run(t, "install", "-D", "-m", "644", from, "/run/files/"+to)
	}
	writeFile(t, "/run/files/password", "\ufeffsecret\r\n")
	writeFile(t, "/run/files/etcd.yaml", `listen-client-urls: https://0.0.0.0:4001
client-transport-security: {cert-file: /files/cert, key-file: /files/key, trusted-ca-file: /files/ca}`)
	for _, tt := range []struct{ name, volume, args, etcdctl string }{
		{"muster", "/var/lib/muster", "IMAGE serve --single", ""},
		{"etcd", "/etcd", "--init IMAGE etcd -name a -listen-client-urls http://0.0.0.0:4001 --data-dir /etcd", "--endpoints 127.0.0.1:4001"},
		{"path", "/etcd-data", "IMAGE /usr/local/bin/etcd --data-dir=/etcd-data", ""},
		{"variables", "/var/lib/etcd", "-e ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:4001 IMAGE", "--endpoints 127.0.0.1:4001"},
		{"tls", "/default.etcd", "--entrypoint etcd IMAGE --config-file /files/etcd.yaml", "--endpoints https://127.0.0.1:4001 --cacert /files/ca --cert /files/cert --key /files/key"},
		{"bitnami", "/bitnami/etcd", "--user 1001 -e ALLOW_NONE_AUTHENTICATION=yes IMAGE", ""},
		{"datadir", "/bitnami/etcd", "-e ALLOW_NONE_AUTHENTICATION=yes -e ETCD_DATA_DIR=/etcd-data IMAGE", ""},
		{"merged", "/bitnami", "-v /run/files/etcd.yaml:/opt/bitnami/etcd/conf/etcd.yaml:ro -e ALLOW_NONE_AUTHENTICATION=yes " +
			"-e ETCD_CFG_LISTEN_CLIENT_URLS=https://0.0.0.0:4002 IMAGE",
			"--endpoints https://127.0.0.1:4002 --cacert /files/ca --cert /files/cert --key /files/key"},
		{"password", "/bitnami", "--user 1001:1001 -e ETCD_ROOT_PASSWORD_FILE=/files/password IMAGE /opt/bitnami/scripts/etcd/run.sh", "--user root:secret"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for i, step := range []struct{ request, want string }{{"put greeting hello", "OK"}, {"get greeting", "hello"}} {
				name := fmt.Sprint(tt.name, i)
				startContainer(t, name, fmt.Sprintf("--network none -v /run/files:/files:ro -v %s:%s %s", tt.name, tt.volume, tt.args))
				awaitHealthy(t, name)
				etcdctl := "exec " + name + " etcdctl " + tt.etcdctl + " "
				await(t, "is healthy", command(podman(etcdctl+"endpoint health")...))
				await(t, step.want, command(podman(etcdctl+step.request)...))
				run(t, podman("stop --time 60 "+name)...)
				contains(t, run(t, podman("inspect -f exit={{.State.ExitCode}} "+name)...), "exit=0")
			}
		})
	}
}

// The images of etcd have several working directories, so a relative data directory may be at several paths.
func TestImageFindsEtcdsData(t *testing.T) {
	if !withPodman(t) {
		return
	}
	etcd := repository + "/bin/etcd-v3.5.21/etcd"
	server := background(t, etcd, "--name=a", "--data-dir=/run/etcd", "--wal-dir=/run/wal")
	await(t, "OK", command(podman("run --rm --network host IMAGE etcdctl put greeting hello")...))
	run(t, podman("run --rm --network host --user 0 -v /run:/files IMAGE etcdctl snapshot save /files/saved.db")...)
	_ = server.Kill()
	_, _ = server.Wait()
	// volume returns a new directory with a copy of etcd's data at the relative path data, and its log at wal.
	volume := func(data, wal string) string {
		return run(t, "sh", "-ec", `v=$(mktemp -d -p /run); mkdir -p $v/$0; cp -r /run/etcd/. $v/$0; cp -r /run/wal $v/$1
			chown -R 65532 $v; echo $v`, data, wal)
	}
	containers := 0
	serves := func(args string) {
		t.Helper()
		containers++
		name := fmt.Sprint("c", containers)
		startContainer(t, name, "--network none "+args)
		awaitHealthy(t, name)
		await(t, "hello", command(podman("exec "+name+" etcdctl get greeting")...))
		run(t, podman("stop "+name)...)
	}
	refuses := func(args, want string) {
		t.Helper()
		if out, err := try(podman("run --rm --timeout 60 --network none " + args)...); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got %v, want a failure with %q:\n%s", args, err, want, out)
		}
	}
	writeFile(t, "/run/etcd.yaml", "name: a")
	for _, tt := range []struct{ data, wal, mount string }{
		{".", "member/wal", "/a.etcd IMAGE etcd --name a"},
		{".", "member/wal", "/var/lib/etcd/a.etcd -e ETCD_NAME=a IMAGE"},
		{".", "member/wal", "/a.etcd -v /run/etcd.yaml:/c.yaml IMAGE etcd --config-file c.yaml"},
		{".", "member/wal", "/opt/bitnami/etcd/d -e ALLOW_NONE_AUTHENTICATION=yes IMAGE etcd --data-dir d"},
		{"etcd/a.etcd", "etcd/a.etcd/member/wal", "/var/lib IMAGE etcd --name a"},
		{"d", "w", "/data -e ETCD_DATA_DIR=data/d IMAGE etcd --wal-dir data/w"},
	} {
		args := "-v " + volume(tt.data, tt.wal) + ":" + tt.mount
		serves(args)
		serves(args)
	}

	dir := volume(".", "member/wal")
	mounts := "-v own:/var/lib/muster -v " + dir + ":/a.etcd "
	startContainer(t, "empty", "--network none -v own:/var/lib/muster IMAGE etcd --name a")
	awaitHealthy(t, "empty")
	run(t, podman("stop empty")...)
	refuses(mounts+"IMAGE etcd --name a", "/a.etcd has etcd's data")
	serves(mounts + "IMAGE etcd --name a --data-dir /a.etcd")

	run(t, "chown", "-R", "0", dir)
	for _, mount := range []string{"/a.etcd", "/var/lib/etcd", "/var/lib/etcd/a.etcd"} {
		refuses("-v "+dir+":"+mount+" IMAGE etcd --name a", "runs as user 65532")
	}

	// etcdutl resolves a relative directory as the member does.
	run(t, "chmod", "644", "/run/saved.db")
	run(t, podman("run --rm --network none -v restored:/var/lib/etcd -v /run/saved.db:/s.db IMAGE etcdutl snapshot restore /s.db")...)
	serves("-v restored:/var/lib/etcd IMAGE etcd")
}

// The image for kubeadm has the name and the paths that kubeadm and Kubernetes' manual expect, and
// works on files that only root can use. test/deploy/kubeadm runs such an image with kubeadm.
func TestImageForKubeadm(t *testing.T) {
	if !withPodman(t) {
		return
	}
	name := "ghcr.io/musterhq/muster/etcd:" + server.EtcdVersion + "-muster." + strings.Replace(version, "-", "_", 1)
	contains(t, run(t, "podman", "load", "-i", dist(t, "muster_"+version+"_kubeadm_"+runtime.GOARCH+".tar")), name)
	run(t, "mkdir", "-m", "700", "/run/etcd")
	start := func(container, dir string) (exec string) {
		// In kubeadm's pod, the root directory is writable.
		startContainer(t, container, "--read-only=false --network none -v /run/etcd:/var/lib/etcd --entrypoint etcd "+name+" --data-dir="+dir)
		awaitHealthy(t, container)
		return "exec " + container + " /usr/local/bin/"
	}
	exec := start("first", "/var/lib/etcd/first")
	for _, step := range []struct{ command, want string }{
		{"etcdctl endpoint health", "is healthy"},
		{"etcdctl put greeting hello", "OK"},
		{"etcdctl member list", "started"},
		{"etcdctl defrag", "Finished defragmenting"},
		{"etcdctl snapshot save /var/lib/etcd/snapshot.db", "Snapshot saved"},
		{"etcdutl --write-out=table snapshot status /var/lib/etcd/snapshot.db", "REVISION"},
		{"etcdutl --data-dir /var/lib/etcd/second snapshot restore /var/lib/etcd/snapshot.db", "revision"},
	} {
		await(t, step.want, command(podman(exec+step.command)...))
	}
	await(t, "hello", command(podman(start("second", "/var/lib/etcd/second")+"etcdctl get greeting")...))
}

func TestImageExplainsWhyItDoesNotStart(t *testing.T) {
	if !withPodman(t) {
		return
	}
	run(t, "mkdir", "/run/owned-by-root")
	for args, want := range map[string]string{
		"-e ALLOW_NONE_AUTHENTICATION=no IMAGE":                               "ETCD_ROOT_PASSWORD is empty or not set",
		"-e ETCD_ROOT_PASSWORD=p IMAGE serve --single":                        "does not read ETCD_ROOT_PASSWORD",
		"-v /run/owned-by-root:/data IMAGE etcd --data-dir /data":             "runs as user 65532",
		"-e MUSTER_TOKEN= IMAGE serve --single --listen https://0.0.0.0:2379": "--token-file",
		"IMAGE serve --single --listen 0.0.0.0:2379 --advertise db:2379":      "docker run --env-file token.env",
		"IMAGE sh -c etcd": "no shell",
	} {
		if out, err := try(podman("run --rm --timeout 60 --network none" + restricted + args)...); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got %v, want a failure with %q:\n%s", args, err, want, out)
		}
	}
}

// The first commands of the page must work as they are written, and let nobody in without credentials.
func TestFirstContainerOfTheManual(t *testing.T) {
	if !withPodman(t) {
		return
	}
	muster := unpack(t) + "/muster"
	t.Chdir("/run")
	blocks := strings.Split(run(t, "cat", repository+"/docs/operate/deployment/containers.md"), "```")
	script := func(i int) string { return strings.TrimPrefix(blocks[2*i+1], "sh") }
	logOnFailure(t, podman("logs --tail 15 muster")...)
	contains(t, run(t, "sh", "-ec", script(0)), "written")
	awaitHealthy(t, "muster")

	// The page's etcdctl is the one of the image.
	run(t, podman("cp muster:/usr/local/bin/etcdctl /run")...)
	contains(t, run(t, "sh", "-ec", `PATH=$PATH:/run:$(dirname "$0")`+script(1), muster), "hello")
	for _, flags := range []string{"--endpoints=http://127.0.0.1:2379", "--endpoints=https://127.0.0.1:2379 --cacert=root-ca.crt"} {
		if out, err := try(strings.Fields("./etcdctl get greeting " + flags)...); err == nil {
			t.Errorf("%s: a client without a certificate has read %q", flags, out)
		}
	}
}

func TestBitnamiClusterRequiresThePassword(t *testing.T) {
	if !withPodman(t) {
		return
	}
	run(t, podman("network create etcd")...)
	names := []string{"e1", "e2", "e3"}
	for i, name := range names {
		startContainer(t, name, fmt.Sprintf(`--network etcd --user 1001 -v %[1]s:/bitnami/etcd -e ETCD_ROOT_PASSWORD=secret
			-e ETCD_NAME=%[1]s -e ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 -e ETCD_ADVERTISE_CLIENT_URLS=http://%[1]s:2379
			-e ETCD_INITIAL_CLUSTER=e1=http://e1:2380,e2=http://e2:2380,e3=http://e3:2380 IMAGE`, name))
		if i == 0 {
			awaitHealthy(t, name) // Docker Swarm would not publish its name otherwise
			out, _ := try(podman("exec e1 muster healthcheck")...)
			contains(t, out, "is not ready")
		}
	}
	for _, name := range names {
		await(t, "ready", command(podman("exec "+name+" /opt/bitnami/scripts/etcd/healthcheck.sh")...))
		await(t, "OK", command(podman("exec "+name+" etcdctl --user root:secret put k v")...))
		out, _ := try(podman("exec " + name + " etcdctl --command-timeout 1m get k")...)
		contains(t, out, "user name is empty")
	}
}

func TestComposeFile(t *testing.T) {
	if !withPodman(t, "podman-compose", "prometheus") {
		return
	}
	// The test has no network, so it builds the image of Prometheus from the host's program.
	run(t, "sh", "-ec", `mkdir /run/prometheus; cd /run/prometheus
		cp "$(command -v prometheus)" server
		for library in $(ldd server | grep -o '/[^ ]*'); do cp --parents "$library" .; done
		tar -cf ../prometheus.tar .
		podman import --change 'CMD ["/server","--config.file=/etc/prometheus/prometheus.yml","--storage.tsdb.path=/prometheus"]' \
			../prometheus.tar "$(grep -o 'quay.io/.*' "$0")"`, dist(t, "compose.yaml"))
	run(t, "sh", "-ec", `mkdir /run/compose; cd "$0"; cp compose.yaml compose-prometheus.yaml alerts.yaml /run/compose`, dist(t, "."))
	muster := unpack(t) + "/muster"
	t.Chdir("/run/compose")
	var output string
	compose := func(args ...string) {
		out := run(t, append([]string{"podman-compose", "-p", "test"}, args...)...)
		logOnFailure(t, "echo", out)
		output += out
	}

	// The volumes come from a file without a token, like that of earlier releases.
	run(t, "sh", "-ec", `sed '/env_file/d; s,https://,,; s/^  environment:/&\n    MUSTER_ALLOW_UNAUTHENTICATED: "true"/' \
		compose.yaml >earlier.yaml`)
	compose("-f", "earlier.yaml", "up", "-d", "m1", "m2", "m3")
	await(t, "written", command(muster, "put", "greeting", "hello"))
	compose("-f", "earlier.yaml", "down")

	run(t, "sh", "-ec", `eval "$(sed -n '/token new/{s/^#//; s/docker/podman/; p}' compose.yaml)"`)
	token, ok := strings.CutPrefix(run(t, "cat", "token.env"), "MUSTER_TOKEN=muster1-")
	if !ok {
		t.Fatal("the command in compose.yaml has created no token")
	}
	compose("up", "-d") // the new containers have other IP addresses
	awaitHealthy(t, "test_m1_1")
	await(t, "ready", command(podman("exec test_m2_1 muster healthcheck")...))
	await(t, "hello", command(podman("exec test_m1_1 muster get greeting")...))
	await(t, "wrote", command("sh", "-ec", `export $(cat token.env); "$0" cert client root`, muster))
	read := []string{muster, "get", "greeting", "--endpoint", "127.0.0.1:2579", "--cacert", "root-ca.crt"}
	await(t, "hello", command(append(read, "--cert", "root.crt", "--key", "root.key")...))
	if out, err := try(read...); err == nil {
		t.Errorf("a client without a certificate has read %q", out)
	}
	if strings.Contains(output, token) {
		t.Error("podman-compose has printed the token")
	}
	awaitMonitored(t, 3)

	run(t, podman("kill test_m3_1")...)
	awaitMonitored(t, 2)
}
