package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/service/top"
)

// create handles a request to create a watch. It sends a response even if the watch is refused.
func (ws *watchStream) create(ctx context.Context, r *pb.WatchCreateRequest) error {
	spec := watchSpec(r)
	counts, err := 0, ws.refusalOf(ctx, r, spec)
	if err == nil {
		counts, err = ws.takeWatch(spec.Key, spec.End)
	}
	if err != nil {
		if ws.endsForRetry(ctx, err) {
			return reopenError{"can't create a watch now", err}
		}
		if len(ws.watches) > 0 { // if the stream is about to end, its client may create the watch after a new login
			if err := ws.permission.check(ctx); err != nil {
				return err
			}
		}
		ws.countWatchError(ctx, spec.Key, spec.End, err)
		return ws.stream.Send(&pb.WatchResponse{
			Header: ws.headerAt(0), WatchId: allWatches, Created: true, Canceled: true, CancelReason: err.Error(),
		})
	}
	id := r.WatchId
	if id == 0 {
		for ws.isUsed(ws.nextID) {
			ws.nextID++
		}
		id = ws.nextID
		ws.nextID++
	}
	rev, err := ws.source.Add(id, spec)
	if err != nil {
		return ws.toGRPC(err)
	}
	if ws.memory.account == nil {
		ws.memory.account = ws.Account(ctx, budget.Watch, spec.Key, spec.End)
		// The call outlives this watch, so it must not keep the whole request.
		ws.scan = ws.newCall(ctx, &pb.WatchCreateRequest{Key: bytes.Clone(spec.Key[:min(len(spec.Key), watchKeyBytes)])})
		ws.scan.user = ws.User(ctx)
	}
	keys := top.Action{Method: ws.scan.counted.method}
	keys.SetKey(recordedKey(spec.Key, spec.End))
	ws.watches[id] = &watch{
		held: ws.recorder.Hold(top.Client{User: ws.scan.user, Host: ws.scan.counted.Host}, keys, top.Watches),
		id:   encodeWatchID(id), key: spec.Key, end: spec.End,
		fragment: r.Fragment, notify: r.ProgressNotify, idle: r.ProgressNotify, reached: cmp.Or(spec.From, rev+1) - 1,
		created: rev, extra: counts - 1,
	}
	if r.ProgressNotify {
		ws.scheduleNotify()
	}
	return ws.stream.Send(&pb.WatchResponse{Header: ws.headerAt(rev), WatchId: id, Created: true})
}

func (ws *watchStream) isUsed(id int64) bool { return ws.source.Has(id) || ws.compacted[id] }

// refusalOf returns the error with which etcd refuses a watch, or nil if the watch can
// be created.
func (ws *watchStream) refusalOf(ctx context.Context, r *pb.WatchCreateRequest, spec kv.WatchSpec) error {
	if r.StartRevision < 0 {
		return rpctypes.ErrCompacted
	}
	if err := ws.mayWatch(ctx, spec.Key, spec.End); err != nil {
		return err
	}
	toLastKey := bytes.Equal(spec.End, []byte{0})
	if len(spec.End) > 0 && !toLastKey && bytes.Compare(spec.Key, spec.End) >= 0 {
		return errors.New("mvcc: watcher range is empty")
	}
	if r.WatchId != 0 && ws.isUsed(r.WatchId) {
		return errors.New("mvcc: duplicate watch ID provided on the WatchStream")
	}
	return nil
}

// mayWatch returns an error unless the caller may read the keys. For the first watch, it notes who the caller is.
func (ws *watchStream) mayWatch(ctx context.Context, key, end []byte) error {
	ctx, cancel := ws.withRequestTimeout(ctx)
	defer cancel()
	auth, c, err := ws.access(ctx)
	if err == nil && c.Revision > auth.Revision() && ws.readIndex(ctx) == nil { // the JWT is from a member that is ahead
		auth, c, err = ws.access(ctx)
	}
	// A stream outlasts two events that invalidate its login token although its user's password is the same. Any change of
	// users or roles outdates a JWT. Setting the same password again revokes a simple token.
	p, now := &ws.permission, ws.cfg.Store.AuthOutlook(wholeLog).Common
	name, known := c.Name, err == nil
	if errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) && ws.cfg.Auth.Tokens != nil {
		var tok token
		tok, known = ws.cfg.Auth.Tokens.use(loginToken(ctx))
		name = tok.user
	}
	if _, exists := now.User(name); exists && known && name == p.user && samePassword(p.checked, now, name) {
		auth, c, err = now, p.caller(now), nil
	}
	if err != nil {
		return err
	}
	if err = auth.MayRead(c, key, end); err == nil && len(ws.watches) == 0 && p.user != c.Name {
		p.checked, p.user = auth, c.Name
	}
	return ws.toGRPC(err)
}

// mayContinue checks that c still has permission to read all keys watched on this stream.
func (ws *watchStream) mayContinue(auth *kv.Auth, c kv.Caller) error {
	for _, w := range ws.watches {
		if err := auth.MayRead(c, w.key, w.end); err != nil {
			return err
		}
	}
	return nil
}

func watchSpec(r *pb.WatchCreateRequest) kv.WatchSpec {
	spec := kv.WatchSpec{
		Key: r.Key, End: r.RangeEnd, From: r.StartRevision, PrevKV: r.PrevKv,
		NoPut:    slices.Contains(r.Filters, pb.WatchCreateRequest_NOPUT),
		NoDelete: slices.Contains(r.Filters, pb.WatchCreateRequest_NODELETE),
	}
	if len(spec.Key) == 0 {
		spec.Key = []byte{0} // the smallest key
	}
	return spec
}
