//go:build deploy && linux

package controlplane

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/admin"
	api "github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	roundTrip = 150 * time.Millisecond

	// These addresses exist only in the test's namespaces, which have no other link.
	eastIP, westIP = "192.0.2.1", "192.0.2.2"

	// programVariable holds the path of muster. It is set only in the process that runs in the eastern namespace.
	programVariable = "REGIONS_TEST_MUSTER"
)

// regions is a cluster in two network namespaces with a slow link between them. The test runs in the east.
type regions struct {
	*cluster
	link       link
	east, west []*testproc.Member
	westNet    string // the path of the western namespace
}

// inRegions runs the calling test again in a new network namespace, and calls test there. No member runs yet.
func inRegions(t *testing.T, test func(r *regions)) {
	dir, program := t.TempDir(), os.Getenv(programVariable)
	if program == "" {
		program = filepath.Join(dir, "muster")
		check(t, testproc.Build(t.Context(), "../../..", program, "./cmd/muster"))
		cmd := inNewNamespace(t, os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$", "-stage="+stageTime.String())
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), programVariable+"="+program), t.Output(), t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatalf("this test creates network namespaces, so it must run as root: %v", err)
		}
		check(t, cmd.Wait())
		return
	}

	r := &regions{cluster: &cluster{t: t, program: program}}
	r.connect()
	add := func(letter, ip string, config testproc.Config) (members []*testproc.Member) {
		for i := range 3 {
			client, peer := fmt.Sprint(ip, ":", 2379+2*i), fmt.Sprint(ip, ":", 2380+2*i)
			members = append(members, testproc.MemberAt(dir, fmt.Sprint(letter, i+1), client, peer, config))
		}
		return members
	}
	r.east = add("e", eastIP, testproc.Config{Program: program, Flags: []string{"--zone=east", "--allow-unauthenticated"}})
	r.west = add("w", westIP, testproc.Config{
		Program: program,
		Prefix:  []string{"nsenter", "--net=" + r.westNet},
		Flags:   []string{"--zone=west", "--join-only", "--allow-unauthenticated"},
	})
	r.members = slices.Concat(r.east, r.west)
	for _, m := range r.members {
		m.Founders = r.east
		m.KillAtEnd(t)
	}
	test(r)
}

func inNewNamespace(t *testing.T, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// connect creates the western namespace and the link to it.
func (r *regions) connect() {
	holder := inNewNamespace(r.t, "sleep", "infinity")
	check(r.t, holder.Start())
	r.t.Cleanup(func() { _ = holder.Wait() }) // it is killed when the test ends
	r.westNet = fmt.Sprintf("/proc/%d/ns/net", holder.Process.Pid)

	east, west := openTUN(r.t, "east"), openTUN(r.t, "west")
	go r.link.carry(east, west)
	go r.link.carry(west, east)
	inWest := "nsenter --net=" + r.westNet + " "
	for _, line := range []string{
		fmt.Sprint("ip link set west netns ", holder.Process.Pid),
		"ip link set lo up",
		"ip address add " + eastIP + "/30 dev east",
		"ip link set east up mtu 9000 txqueuelen 10000",
		inWest + "ip link set lo up",
		inWest + "ip address add " + westIP + "/30 dev west",
		inWest + "ip link set west up mtu 9000 txqueuelen 10000",
	} {
		args := strings.Fields(line)
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			r.t.Fatalf("%s: %v: %s", line, err, out)
		}
	}
}

// startEast founds the cluster, and keeps the votes in the east.
func (r *regions) startEast(flags ...string) {
	for _, m := range r.east {
		r.start(m, flags...)
		r.store = append(r.store, "http://"+m.Client)
	}
	r.awaitReady(r.east)
	r.moveTo("east")
}

// startWest adds the western members, and waits until they have caught up.
func (r *regions) startWest(flags ...string) {
	for _, m := range r.west {
		r.start(m, flags...)
	}
	r.awaitReady(r.west)
}

func (r *regions) awaitReady(members []*testproc.Member) {
	for _, m := range members {
		eventually.NoError(r.t, m.Name+" is ready", func() error {
			check(r.t, m.Alive())
			return errorOf(r.get("http://" + m.Client + "/readyz"))
		})
	}
}

// moveTo sets voter-zones, and waits until exactly the members of that zone vote.
func (r *regions) moveTo(zone string) {
	eventually.NoError(r.t, "the policy is set", func() error {
		return r.muster(r.t.Context(), "policy", "set", "voter-zones="+zone)
	})
	eventually.True(r.t, "the votes are in the "+zone, func() bool {
		st := r.status()
		for _, m := range st.Members {
			if (m.Role == api.Voter) != (m.Zone == zone) {
				return false
			}
		}
		return !st.Joint
	})
}

// status returns the status of the first member as soon as it knows a leader.
func (r *regions) status() (st *api.Status) {
	eventually.True(r.t, "there is a leader", func() bool {
		got, err := (&admin.Client{Addr: r.east[0].Client}).Status(r.t.Context())
		check(r.t, err)
		st = &got
		return st.Leader != 0
	})
	return st
}

// dialInWest connects from the western namespace, so that a western member is reached without a delay.
func (r *regions) dialInWest(ctx context.Context, addr string) (net.Conn, error) {
	west, err := os.Open(r.westNet)
	if err != nil {
		return nil, err
	}
	defer west.Close()
	// Restore the thread's network namespace and unlock it. If the thread exited, the kernel would kill its children.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	east, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	defer east.Close()
	if err := unix.Setns(int(west.Fd()), unix.CLONE_NEWNET); err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err := unix.Setns(int(east.Fd()), unix.CLONE_NEWNET); err != nil {
		panic(err)
	}
	return conn, err
}

// openTUN creates a network device, and returns the file from which its IP packets are read.
func openTUN(t *testing.T, name string) *os.File {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	check(t, os.NewSyscallError("open /dev/net/tun", err))
	request, err := unix.NewIfreq(name)
	check(t, err)
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	check(t, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	device := os.NewFile(uintptr(fd), name)
	t.Cleanup(func() { check(t, device.Close()) })
	return device
}

// link delays IP packets in user space, because not every kernel has netem. Unlike with a relay of connections, TCP's
// handshakes, windows and retransmissions see the delay.
type link struct {
	bytesPerSecond atomic.Int64 // of each direction; 0 means no limit
	cut            atomic.Bool  // all packets are dropped
}

// carry copies packets from src to dst until src is closed. Like a router, it drops a packet if its queue is longer
// than a round trip.
func (l *link) carry(dst, src *os.File) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 1<<14)
	defer close(packets)
	go func() {
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = dst.Write(p.data) // packets may be lost
		}
	}()
	var sent time.Time // when the last packet leaves the queue
	for buf := make([]byte, 1<<16); ; {
		n, err := src.Read(buf)
		if err != nil {
			return
		}
		if l.cut.Load() || time.Until(sent) > roundTrip {
			continue
		}
		if now := time.Now(); sent.Before(now) {
			sent = now
		}
		if rate := l.bytesPerSecond.Load(); rate > 0 {
			sent = sent.Add(time.Duration(n) * time.Second / time.Duration(rate))
		}
		packets <- packet{bytes.Clone(buf[:n]), sent.Add(roundTrip / 2)}
	}
}
