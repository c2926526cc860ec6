package apiserver

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
)

// TestMigration moves a running kube-apiserver from etcd to muster. It connects through a
// load balancer, because a restart with other --etcd-servers would empty its watch cache.
func TestMigration(t *testing.T) {
	ca, muster := newAuthority(t, "etcd-ca"), buildMuster(t)
	old := startProgram(t, ca, build(t, "../../../bench/etcdserver", "go.etcd.io/etcd/server/v3"))
	var backend atomic.Pointer[members]
	backend.Store(old)
	s := startServer(t, &members{ca: ca, all: []*member{{client: forward(t, &backend)}}})
	namespace(t, s, "moved")

	var lists atomic.Int64
	informer := cache.NewSharedInformer(cache.NewFilteredListWatchFromClient(s.client.CoreV1().RESTClient(), "configmaps", "moved", func(o *meta.ListOptions) {
		if !o.Watch || o.SendInitialEvents != nil {
			lists.Add(1)
		}
	}), &core.ConfigMap{}, 0)
	go informer.RunWithContext(t.Context())
	created := 0
	create := func(n int) {
		inParallel(t, 16, n, func(i int) error {
			_, err := s.client.CoreV1().ConfigMaps("moved").Create(t.Context(), configMap(fmt.Sprint("m", created+i)), meta.CreateOptions{})
			return err
		})
		created += n
		await(t, "the informer has all objects", time.Minute, func() bool { return len(informer.GetStore().ListKeys()) == created })
	}
	create(*objects)
	const cacheLists = "apiserver_watch_cache_initializations_total"
	listsBefore, cacheListsBefore := lists.Load(), s.metric(cacheLists)

	next, admin := startProgram(t, ca, muster, "serve", "--etcd-flags"), ca.issue(t, "admin")
	migrate := func(args string) {
		cmd := exec.Command(muster, append(strings.Fields("migrate "+args), "--endpoint="+next.urls(), "--cacert="+ca.file, "--cert="+admin.cert, "--key="+admin.key)...)
		out, err := cmd.CombinedOutput()
		if t.Logf("muster migrate %s\n%s", args, out); err != nil {
			t.Fatal(err)
		}
	}
	migrate("--from=" + old.urls())
	create(*objects / 2)
	start := time.Now()
	migrate("finish --stop-writes")
	backend.Store(next)
	for _, m := range old.all {
		m.end(syscall.SIGKILL)
	}
	await(t, "kube-apiserver writes again", time.Minute, func() bool {
		_, err := s.client.CoreV1().ConfigMaps("moved").Update(context.Background(), configMap("m0", "changed"), meta.UpdateOptions{})
		return err == nil
	})
	t.Logf("the switch took %s", time.Since(start))
	create(*objects / 2)
	s.ready()
	if n, m := lists.Load(), s.metric(cacheLists); n != listsBefore || m != cacheListsBefore || m == 0 {
		t.Errorf("the informer has listed %d times and the watch caches %v times; before the move: %d and %v", n, m, listsBefore, cacheListsBefore)
	}
}

// forward returns an address that forwards each new connection to the current backend.
func forward(t *testing.T, backend *atomic.Pointer[members]) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	pipe := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	go func() {
		for i := 0; ; i++ {
			in, err := l.Accept()
			if err != nil {
				return
			}
			all := backend.Load().all
			out, err := net.Dial("tcp", all[i%len(all)].client)
			if err != nil {
				in.Close()
				continue
			}
			go pipe(in, out)
			go pipe(out, in)
		}
	}()
	return l.Addr().String()
}
