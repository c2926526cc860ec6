package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
)

// This file and the other lock*.go files hold a distributed lock for `muster lock`, and end a command when the lock is
// lost.
//
// The locks are those of etcd's package concurrency: each client writes a key below the lock's name with its
// own lease, and the oldest key holds the lock. That package is not used, because it notices neither a
// deleted key nor a stopped member, and reports an expired lease only after others may hold the lock.

const (
	// maxGrace is the maximum grace period between telling the command to stop and the expiry of the lease.
	maxGrace = 2 * time.Second
	// retryInterval is the time between attempts while no member can serve a request.
	retryInterval = 100 * time.Millisecond
)

var (
	errDeleted    = errors.New("its key was deleted")
	errNotRenewed = fmt.Errorf("its lease could not be renewed: %w", context.DeadlineExceeded)
)

// heldLock is a lock that [acquireLock] has acquired. The caller must call [heldLock.Release].
type heldLock struct {
	Key    *mvccpb.KeyValue   // this client's key
	Header *pb.ResponseHeader // of the read that confirmed that Key holds the lock

	client  *client.Client
	conn    *client.Conn
	signals <-chan os.Signal
	lease   int64
	grace   time.Duration
	until   atomic.Pointer[time.Time] // the lease doesn't expire before this time
	renewed chan struct{}             // receives a value when until has changed

	held    context.Context //nolint:containedctx // its cause says why the lock was lost
	lose    context.CancelCauseFunc
	running sync.WaitGroup
}

// acquireLock waits until it has the named lock, or a signal arrives. The lock is released ttl seconds after this process
// has stopped renewing it. The returned Lock's methods keep reading the signals channel.
func acquireLock(ctx context.Context, c *client.Client, name string, ttl int64, signals <-chan os.Signal) (*heldLock, error) {
	l := &heldLock{client: c, conn: c.Conn(), signals: signals, renewed: make(chan struct{}, 1)}
	// All writes of a lock are safe to retry. Creating the key and revoking the lease are idempotent.
	// A repeated LeaseGrant leaves an unused lease, which expires.
	l.conn.RepeatWrites = true
	l.held, l.lose = context.WithCancelCause(ctx)
	waiting, interrupt := context.WithCancelCause(l.held)
	defer interrupt(nil)
	done := make(chan error, 1)
	go func() { done <- l.acquire(waiting, name, ttl) }()
	var err error
	select {
	case err = <-done:
	case <-signals:
		err = errors.New("interrupted while waiting for the lock")
		interrupt(err)
		<-done //nolint:errcheck // the interruption is the error to report
	}
	if err != nil {
		if client.Temporary(err) {
			l.lose(err) // so that Release doesn't wait for the cluster again
		}
		_ = l.Release() // if that fails, the lease expires by itself
		return nil, err
	}
	l.inBackground(func(conn *client.Conn) error {
		if err := awaitDelete(l.held, conn, l.Key, l.Header.GetRevision()); err != nil {
			return err
		}
		return errDeleted
	})
	return l, nil
}

func (l *heldLock) acquire(ctx context.Context, name string, ttl int64) error {
	sent := time.Now()
	granted, err := pb.NewLeaseClient(l.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
	if err != nil {
		return err
	}
	lifetime := time.Duration(granted.GetTTL()) * time.Second
	l.lease, l.grace = granted.GetID(), min(lifetime/5, maxGrace)
	l.until.Store(new(sent.Add(lifetime)))
	l.inBackground(func(conn *client.Conn) error {
		return conn.KeepAlive(l.held, l.lease, func(_ *pb.LeaseKeepAliveResponse, until time.Time) error {
			l.until.Store(&until)
			wait.Notify(l.renewed)
			return nil
		})
	})
	prefix, key := []byte(name+"/"), fmt.Appendf(nil, "%s/%x", name, l.lease)
	created, err := l.enqueue(ctx, key)
	if err != nil {
		return err
	}
	for l.Key == nil {
		err := l.awaitTurn(ctx, prefix, key, created)
		if err != nil && (!client.Temporary(err) || wait.Sleep(ctx, retryInterval) != nil) {
			return err
		}
	}
	// The lock is acquired, but its lease may be about to expire if the cluster had no quorum for a while. In that
	// case, wait until the lease has been renewed.
	for l.timeLeft() <= l.grace {
		if wait.Sleep(ctx, retryInterval) != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// enqueue creates this client's key unless it exists, and returns the revision at which the key was created.
func (l *heldLock) enqueue(ctx context.Context, key []byte) (int64, error) {
	put := &pb.PutRequest{Key: key, Lease: l.lease}
	resp, err := pb.NewKVClient(l.conn).Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
		Failure: []*pb.RequestOp{read(&pb.RangeRequest{Key: key})},
	})
	if err != nil || resp.GetSucceeded() {
		return resp.GetHeader().GetRevision(), err
	}
	return resp.GetResponses()[0].GetResponseRange().GetKvs()[0].GetCreateRevision(), nil
}

func read(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// awaitTurn makes one attempt to acquire the lock. If key is the oldest under prefix, it succeeds and sets l.Key.
// Otherwise it waits for key's predecessor to be deleted. created is key's create revision.
func (l *heldLock) awaitTurn(ctx context.Context, prefix, key []byte, created int64) error {
	resp, err := pb.NewKVClient(l.conn).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
		read(&pb.RangeRequest{Key: key}),
		read(&pb.RangeRequest{
			Key: prefix, RangeEnd: keyrange.Prefix(prefix).End(), MaxCreateRevision: created - 1,
			SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND, Limit: 1, KeysOnly: true,
		}),
	}})
	if err != nil {
		return err
	}
	own, older := resp.GetResponses()[0].GetResponseRange().GetKvs(), resp.GetResponses()[1].GetResponseRange().GetKvs()
	switch {
	case len(own) == 0 || own[0].GetCreateRevision() != created:
		return fmt.Errorf("can't wait for the lock: %w", errDeleted)
	case len(older) > 0:
		return awaitDelete(ctx, l.conn, older[0], resp.GetHeader().GetRevision())
	}
	l.Key, l.Header = own[0], resp.GetHeader()
	return nil
}

// awaitDelete waits until kv.Key is deleted. The key must have existed at the given revision.
func awaitDelete(ctx context.Context, conn *client.Conn, kv *mvccpb.KeyValue, revision int64) error {
	for {
		err := conn.Watch(ctx, &pb.WatchCreateRequest{
			Key: kv.GetKey(), StartRevision: revision + 1, Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT},
		}, func(*pb.WatchResponse) error { return errDeleted })
		if errors.Is(err, errDeleted) {
			return nil
		}
		if !errors.As(err, new(*client.CompactedError)) {
			return err
		}
		resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: kv.GetKey(), KeysOnly: true})
		if err != nil || len(resp.GetKvs()) == 0 || resp.GetKvs()[0].GetCreateRevision() != kv.GetCreateRevision() {
			return err
		}
		revision = resp.GetHeader().GetRevision()
	}
}

// inBackground runs f in a goroutine with its own connection, retrying after temporary errors. If f returns for any
// other reason, the lock is considered lost.
func (l *heldLock) inBackground(f func(*client.Conn) error) {
	conn := l.client.Conn()
	l.running.Go(func() {
		defer conn.Close()
		err := f(conn)
		for client.Temporary(err) && wait.Sleep(l.held, retryInterval) == nil {
			err = f(conn)
		}
		l.lose(err)
	})
}

// timeLeft returns the time for which the lease is certain not to expire.
func (l *heldLock) timeLeft() time.Duration { return time.Until(*l.until.Load()) }

// Release gives up the lock. After an error, the lock is released when its lease expires.
func (l *heldLock) Release() error {
	unreachable := client.Temporary(context.Cause(l.held))
	l.lose(nil)
	l.running.Wait()
	defer l.conn.Close()
	if l.lease == 0 || unreachable {
		return nil
	}
	_, err := pb.NewLeaseClient(l.conn).LeaseRevoke(context.Background(), &pb.LeaseRevokeRequest{ID: l.lease})
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		return nil
	}
	return err
}
