package differential

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

// A Lock and a Campaign wait for those who came before. Such a call is begun by
// one step, and asked about by others. Whether it must have ended can be read
// from the keys: it waits as long as there is one under its name that is older
// than its own. So nothing here depends on how long a server takes.

// pendingCall is a call in flight.
type pendingCall struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when answer is there
	answer Answer
	prefix []byte // of the keys of all who take part
	key    []byte // its own
	rev    int64  // create revision of its own key; 0: it made none
}

// begin starts a call and waits until it has ended or created its key.
func (s *session) begin(step Step) Answer {
	ctx, cancel := context.WithCancel(s.contextOf(step))
	p := &pendingCall{cancel: cancel, done: make(chan struct{})}
	name, lease := contestOf(step.Req)
	p.prefix = append(bytes.Clone(name), '/')
	p.key = fmt.Appendf(nil, "%s%x", p.prefix, lease)
	if a := s.abandon(step); a.Err != nil && s.pending[step.Pending] != nil {
		return a
	}
	before, err := s.keys(p.key, nil)
	if err != nil {
		return Answer{Err: err}
	}
	s.pending[step.Pending] = p
	conn := s.conn
	go func() {
		p.answer = callOn(ctx, conn, step)
		close(p.done)
	}()
	return Answer{Err: await(callTimeout, func() (bool, error) {
		if p.ended() {
			return true, nil
		}
		now, err := s.keys(p.key, nil)
		if len(now.GetKvs()) == 0 {
			return false, err
		}
		p.rev = now.Kvs[0].CreateRevision
		// Who campaigns and has a key already gives it the new value.
		r, campaign := step.Req.(*v3electionpb.CampaignRequest)
		return !campaign || before.Count == 0 || bytes.Equal(now.Kvs[0].Value, r.Value), nil
	})}
}

func contestOf(req proto.Message) (name []byte, lease int64) {
	switch r := req.(type) {
	case *v3lockpb.LockRequest:
		return r.Name, r.Lease
	case *v3electionpb.CampaignRequest:
		return r.Name, r.Lease
	}
	return nil, 0
}

func (p *pendingCall) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *pendingCall) end() {
	p.cancel()
	<-p.done
}

// await returns the answer of a call that was started, or that it is still waiting.
func (s *session) await(step Step) Answer {
	p := s.pending[step.Pending]
	if p == nil {
		return Answer{}
	}
	if waits, err := s.waits(p); waits || err != nil {
		return Answer{Err: cmp.Or(err, errors.New("it waits"))}
	}
	select {
	case <-p.done:
	case <-time.After(callTimeout):
		return Answer{Err: errors.New("it waits, and nobody is before it")}
	}
	delete(s.pending, step.Pending)
	if p.answer.Err == nil {
		s.learn(nil, p.answer.Messages)
	}
	return p.answer
}

// waits reports whether the call must wait for another one.
func (s *session) waits(p *pendingCall) (bool, error) {
	if p.rev == 0 || p.ended() {
		return false, nil
	}
	all, err := s.keys(p.prefix, prefixEnd(p.prefix))
	return slices.ContainsFunc(all.GetKvs(), func(k *mvccpb.KeyValue) bool { return k.CreateRevision < p.rev }), err
}

// settleCalls waits for the calls that nothing blocks any more, so that the next
// step comes after them. If such a call doesn't end, a later await reports it.
func (s *session) settleCalls() {
	for _, p := range s.pending {
		if waits, err := s.waits(p); !waits && err == nil {
			select {
			case <-p.done:
			case <-time.After(callTimeout):
			}
		}
	}
}

// abandon cancels a call. Its key must be deleted unless the call had succeeded.
func (s *session) abandon(step Step) Answer {
	p := s.pending[step.Pending]
	if p == nil {
		return Answer{}
	}
	if a := s.await(step); s.pending[step.Pending] == nil {
		return a // it had ended, or had to
	}
	p.end()
	delete(s.pending, step.Pending)
	return Answer{Err: await(callTimeout, func() (bool, error) {
		kvs, err := s.keys(p.key, nil)
		return len(kvs.GetKvs()) == 0, err
	})}
}

func (s *session) keys(key, end []byte) (*pb.RangeResponse, error) {
	ctx, cancel := context.WithTimeout(s.context("root"), callTimeout)
	defer cancel()
	return pb.NewKVClient(s.conn).Range(ctx, &pb.RangeRequest{Key: key, RangeEnd: end})
}

// await polls a condition until it returns true or an error, and returns that error.
func await(timeout time.Duration, is func() (bool, error)) error {
	var failure error
	err := eventually.Within(timeout, func() error {
		var ok bool
		if ok, failure = is(); !ok && failure == nil {
			return errors.New("it never came about")
		}
		return nil
	})
	return cmp.Or(failure, err)
}

// observer is an Observe stream.
type observer struct {
	name    []byte
	cancel  context.CancelFunc
	arrived chan *v3electionpb.LeaderResponse // closed when the stream has ended
	last    int64                             // mod revision of what was told last
}

// observe starts to observe an election.
func (s *session) observe(step Step) Answer {
	if o := s.observers[step.Pending]; o != nil {
		o.end()
	}
	ctx, cancel := context.WithCancel(s.contextOf(step))
	stream, err := v3electionpb.NewElectionClient(s.conn).Observe(ctx, step.Req.(*v3electionpb.LeaderRequest))
	if err != nil {
		cancel()
		return Answer{Err: err}
	}
	o := &observer{name: step.Req.(*v3electionpb.LeaderRequest).Name, cancel: cancel, arrived: make(chan *v3electionpb.LeaderResponse, 1024)}
	s.observers[step.Pending] = o
	go func() {
		defer close(o.arrived)
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			o.arrived <- r
		}
	}()
	return s.heard(step)
}

func (o *observer) end() {
	o.cancel()
	for range o.arrived { // until it is closed
	}
}

// heard returns what the observer has received since the last call. This includes
// at least the current leader.
func (s *session) heard(step Step) Answer {
	o := s.observers[step.Pending]
	if o == nil {
		return Answer{}
	}
	ctx, cancel := context.WithTimeout(s.context("root"), callTimeout)
	defer cancel()
	now, err := v3electionpb.NewElectionClient(s.conn).Leader(ctx, &v3electionpb.LeaderRequest{Name: o.name})
	if err != nil {
		return Answer{} // there is none, and so nothing that must be told
	}
	var a Answer
	for late := time.After(callTimeout); o.last < now.GetKv().GetModRevision(); {
		select {
		case r, ok := <-o.arrived:
			if !ok {
				return Answer{Err: errors.New("the stream has ended")}
			}
			o.last = r.GetKv().GetModRevision()
			a.Messages = append(a.Messages, r)
		case <-late:
			return Answer{Err: errors.New("the stream is silent")}
		}
	}
	return a
}

// lead carries out the steps that concern the leader.
func (s *session) lead(step Step) error {
	if step.Method == moveMethod {
		if err := s.moveTo(s.selves[step.Member]); err != nil {
			return err
		}
	}
	return s.untilLed(s.selves[step.Member])
}

// moveTo transfers leadership to a member, as root.
func (s *session) moveTo(to uint64) error {
	return await(callTimeout, func() (bool, error) {
		for _, conn := range s.conns {
			st, err := s.statusOf(conn)
			if err != nil {
				return false, err
			}
			if st.Leader == to {
				return true, nil
			}
			if st.Leader != st.Header.MemberId {
				continue
			}
			ctx, cancel := context.WithTimeout(s.context("root"), callTimeout)
			defer cancel()
			_, err = pb.NewMaintenanceClient(conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: to})
			if status.Code(err) == codes.FailedPrecondition { // it has just lost the lead
				return false, nil
			}
			return err == nil, err
		}
		return false, nil
	})
}

// untilLed waits until all members report this one as the leader.
func (s *session) untilLed(by uint64) error {
	for _, conn := range s.conns {
		if err := await(callTimeout, func() (bool, error) {
			st, err := s.statusOf(conn)
			return st.GetLeader() == by, err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) statusOf(conn *grpc.ClientConn) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(s.context("root"), callTimeout)
	defer cancel()
	return pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
}
