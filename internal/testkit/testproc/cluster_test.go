package testproc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

func TestArgs(t *testing.T) {
	const (
		muster = "serve --name=a --data-dir=/d/a --listen=a:1 "
		etcd   = "--name=a --data-dir=/d/a --listen-client-urls=http://a:1 --advertise-client-urls=http://a:1 "
	)
	b := MemberAt("/d", "b", "b:1", "b:2", Config{})
	for want, change := range map[string]func(a *Member){
		muster + "--peer-listen=a:2 --x":                      func(*Member) {},
		muster + "--peer-listen=a:2 --single --x":             func(a *Member) { a.Founders = []*Member{a} },
		muster + "--peer-listen=a:2 --seeds=b:2 --x":          func(a *Member) { a.Founders = []*Member{b} },
		muster + "--peer-listen=a:2 --seeds=b:2,a:2 --x":      func(a *Member) { a.Founders = []*Member{b, a} },
		muster + "--peer-listen=a:3 --peer-advertise=a:2 --x": func(a *Member) { a.PeerListen = "a:3" },
		etcd + "--listen-peer-urls=http://a:3 --initial-advertise-peer-urls=http://a:2 " +
			"--initial-cluster=a=http://a:2,b=http://b:2 --initial-cluster-state=new --x": func(a *Member) {
			a.Kind, a.PeerListen, a.Founders = KindEtcd, "a:3", []*Member{a, b}
		},
		"serve --etcd-flags " + etcd + "--listen-peer-urls=https://a:2 --initial-advertise-peer-urls=https://a:2 " +
			"--peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file=ca --peer-client-cert-auth --x": func(a *Member) {
			a.Kind, a.PeerTLS = KindMusterAsEtcd, &TLSFiles{CA: "ca", Cert: "c", Key: "k"}
		},
	} {
		a := MemberAt("/d", "a", "a:1", "a:2", Config{Flags: []string{"--x"}})
		change(a)
		if got := strings.Join(a.Args(), " "); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestPortsStayReservedWhileAMemberIsDown(t *testing.T) {
	c := Founders(t, 2, Config{Prefix: []string{"sh", "-c", "exec sleep 600"}})
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	c.Members[0].Kill()
	var other loopback.Ports
	defer other.Release()
	if other.Reserve(c.Members[0].Client) == nil || other.Reserve(c.Members[0].Peer) == nil {
		t.Error("a port of the killed member is free")
	}
	if c.Close(); c.Members[1].Running() {
		t.Error("a member runs after Close")
	}
}

func TestWaitReadyShowsTheLogOfAMemberThatEnds(t *testing.T) {
	c := Founders(t, 1, Config{Prefix: []string{"sh", "-c", "echo disk on fire"}})
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	if err := c.WaitReady(); err == nil || !strings.Contains(err.Error(), "disk on fire") {
		t.Errorf("got %v, want the member's log", err)
	}
}

// recorder is a test that records its errors, and runs its cleanups on request.
type recorder struct {
	testing.TB
	cleanups []func()
	errors   []string
}

func (r *recorder) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }
func (r *recorder) Failed() bool     { return len(r.errors) > 0 }

func (r *recorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func TestDataRaceOfAMemberFailsTheTestOnce(t *testing.T) {
	r, m := &recorder{TB: t}, MemberAt(t.TempDir(), "a", "", "", Config{Program: "echo"})
	for _, line := range []string{"WARNING: DATA RACE", "second run"} {
		if err := m.Run(line); err != nil {
			t.Fatal(err)
		}
		m.KillAtEnd(r)
		if err := m.Wait(time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	for _, cleanup := range r.cleanups {
		cleanup()
	}
	if len(r.errors) != 1 || !strings.Contains(r.errors[0], "a had a data race") {
		t.Errorf("the errors are %q", r.errors)
	}
}
