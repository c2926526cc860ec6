package servertest_test

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/servertest"
)

func TestParallelTestsShareAClusterThatLeavesNothingBehind(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	t.Chdir(temp)
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	etcd, err := servertest.Start(3)
	must(t, err)
	var tests sync.WaitGroup
	for i := range 8 {
		tests.Go(func() {
			t.Run(fmt.Sprint(i), func(t *testing.T) {
				put(t, etcd.Client, t.Name(), "value")
				wantValue(t, etcd.Leader().Client, t.Name(), "value")
			})
		})
	}
	tests.Wait()
	etcd.Members[0].Restart()
	etcd.WaitReady()
	etcd.Close()
	etcd.Close()
	if files, _ := os.ReadDir(temp); len(files) > 0 || !strings.Contains(etcd.Log(), "serving clients") {
		t.Errorf("files: %v; log:\n%s", files, etcd.Log())
	}
	defer func() {
		if r := fmt.Sprint(recover()); !strings.Contains(r, "all members are down") {
			t.Errorf("WaitReady after Close panics with %s", r)
		}
	}()
	etcd.WaitReady()
}

func TestStartReturnsAnErrorAndEndsTheOtherMembers(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	etcd, err := servertest.Start(3, servertest.WithConfig(func(c *server.Config) {
		if c.Node.Name == "n2" {
			c.Metrics = "none"
		}
	}))
	if etcd != nil || err == nil || !strings.Contains(err.Error(), "start n2: ") {
		t.Errorf("got %v, %v", etcd, err)
	}
	if _, err := servertest.Start(0); err == nil {
		t.Error("a cluster without members has started")
	}
}
