package migration

import (
	"io"
	"net"
	"os"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// proxy forwards gRPC calls to a member. After the first request that raises an alarm, it
// holds back lists of leases, so that a switchover stays where it has stopped the writes.
type proxy struct {
	addr    string
	member  *grpc.ClientConn
	alarms  atomic.Int32 // number of requests that raised an alarm
	held    chan struct{}
	release chan struct{}
}

func (c cluster) startProxy() *proxy {
	listener := get(net.Listen("tcp", "127.0.0.1:0"))(c.t)
	p := &proxy{
		addr:    listener.Addr().String(),
		member:  get(c.Members[0].Dial())(c.t),
		held:    make(chan struct{}),
		release: make(chan struct{}),
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(p.forward))
	go server.Serve(listener)
	c.t.Cleanup(func() { server.Stop(); p.member.Close() })
	return p
}

// forward forwards a call that has one request. An Empty keeps the fields of any message.
func (p *proxy) forward(_ any, in grpc.ServerStream) error {
	ctx, message, alarm := in.Context(), &emptypb.Empty{}, &pb.AlarmRequest{}
	method, _ := grpc.Method(ctx)
	if err := in.RecvMsg(message); err != nil {
		return err
	}
	proto.Unmarshal(message.ProtoReflect().GetUnknown(), alarm)
	if method == pb.Maintenance_Alarm_FullMethodName && alarm.Action == pb.AlarmRequest_ACTIVATE {
		p.alarms.Add(1)
	}
	for waiting := method == pb.Lease_LeaseLeases_FullMethodName && p.alarms.Load() > 0; waiting; {
		select {
		case p.held <- struct{}{}:
		case <-p.release:
			waiting = false
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	out, err := p.member.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err == nil {
		err = out.SendMsg(message)
	}
	for err == nil {
		if err = out.RecvMsg(message); err == nil {
			err = in.SendMsg(message)
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// hold waits until the command has stopped the writes.
func (p *proxy) hold(cmd *command) *command {
	select {
	case <-p.held:
	case <-cmd.Done():
		cmd.c.t.Fatalf("the command has ended before it stopped the writes:\n%s", cmd.Output())
	}
	return cmd
}

// startFinish runs a migration up to where finish has stopped etcd's writes.
func startFinish(t *testing.T, members int, wait string) (etcd, muster cluster, p *proxy, finish *command) {
	etcd, muster = start(t, etcdKind(), 1), start(t, system.Muster, members)
	p = etcd.startProxy()
	muster.retry("migrate", "--from="+p.addr)
	return etcd, muster, p, p.hold(muster.migrate("finish", "--stop-writes", "--wait="+wait))
}

func resumed(st status) bool { return st.Phase == "following" && !st.Stopped }

func TestFinishLapsesWhileMusterIsDown(t *testing.T) {
	t.Parallel()
	etcd, muster, p, finish := startFinish(t, 1, "8s")
	muster.kill()
	finish.expect(4, "etcdctl alarm disarm", "lapses")
	close(p.release)
	muster.restart()
	muster.awaitStatus(resumed)
	etcd.put("a=1")
	if n := p.alarms.Load(); n != 1 {
		t.Errorf("the alarm was raised %d times", n)
	}
	muster.migrate("finish", "--stop-writes").expect(0, "yes, compared at revision 2")
}

func TestClearedAlarmEndsFinish(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]bool{"running": false, "restarted": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			etcd, muster, p, finish := startFinish(t, 1, "2m")
			if etcd.disarm(); restart {
				muster.restart()
			}
			close(p.release)
			finish.expect(1, "was cleared")
			etcd.put("a=1")
		})
	}
}

// The alarm does not stop changes of users, so one can follow the last copy of the users.
func TestFinishCopiesLateUser(t *testing.T) {
	t.Parallel()
	etcd, muster, p, finish := startFinish(t, 1, "2m")
	get(etcd.client("").UserAdd(t.Context(), "late", "secret"))(t)
	close(p.release)
	finish.expect(0, "yes")
	get(muster.client("").UserGet(t.Context(), "late"))(t)
}

func TestFinishSurvivesKilledLeader(t *testing.T) {
	t.Parallel()
	_, muster, p, finish := startFinish(t, 3, "2m")
	muster.killLeader()
	close(p.release)
	finish.expect(0, "yes")
}

func TestInterruptedFinishSaysWhatItLeaves(t *testing.T) {
	t.Parallel()
	etcd, muster, _, finish := startFinish(t, 1, "2m")
	finish.Signal(os.Interrupt)
	finish.expect(4, "may make the switch until", "muster migrate abort", "etcdctl alarm disarm")
	muster.migrate("abort").expect(0, "aborted", "!yes")
	etcd.put("a=1")
}

func TestInterruptedMoveBack(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	stopWrites := func() *command {
		// The proxy takes the place of the member in --endpoint.
		p, m := muster.startProxy(), muster.Members[0]
		defer func(addr string) { m.Client = addr }(m.Client)
		m.Client = p.addr
		return p.hold(muster.migrate("back", "--to="+etcd.list(), "--stop-writes"))
	}
	back := stopWrites()
	back.Signal(os.Interrupt)
	back.expect(1, "muster takes writes again")
	muster.put("a=1")
	back = stopWrites()
	back.Kill()
	back.await("muster alarm disarm")
	muster.migrate("status").expect(0, "has stopped muster's writes")
	muster.migrate("back", "--to="+etcd.list(), "--stop-writes").expect(0, "same data at revision 2")
}
