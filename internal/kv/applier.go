package kv

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/statemachine"
)

// applier executes commands, one Apply call at a time. Only the goroutine that calls Apply may use it.
//
// If a method returns a gRPC error, [ErrBadCommand] or [ErrLeaseTerm], the command is rejected, identically on every
// member (see refuses). Any other error is fatal to this member.
type applier struct {
	engine.View             // reads everything, including uncommitted changes
	disk        mvcc.Reader // reads only flushed tables
	pending     engine.Pending
	unversioned unversioned
	quotas      quotas
	journal     engine.JournalWriter
	recent      mvcc.Recent
	putKeys     prefetched // of the puts of the current Apply call
	txnKeys     prefetched // of the current transaction
	expanded    expansions // of the current command
	store       *Store
	limits      batchLimits
	writer      mvcc.Writer
	stateBuf    [engine.StateLen]byte // used by writeBatch

	auth      *Auth                  // as the current command sees it; readers use the published state
	migration *migrationstate.Record // likewise
	founding  engine.Founding        // likewise

	recentBytes   int                // see mvcc.NewRecent
	summaryLimits mvcc.SummaryLimits // zero: the defaults

	database       *engine.Database // the database that Apply writes to
	wanted         bool             // a caller waits for the response of the current command
	entry          journalEntry     // what the current command has changed; complete only while the journal is on
	baseRevision   int64            // revision before the current command
	firstChange    int              // len(pending.Changes) before the current command
	changeCount    int              // changes of the current command, including those in partial batches
	partialBatches int              // number of partial batches that the current Apply call has written
	spansCalls     bool             // a migration makes changes visible in another Apply call than the one that stores them
	detachedKeys   int              // number of keys that the current Apply call has detached from leases
	responseRoom   int64            // the part of Options.MaxResponseBytes that the current Apply call has not used
	keyGrowth      int64            // engine.State.KeyGrowth, including the current Apply call
}

// attach makes the applier use the database d, and loads its leases, alarms, quotas, users
// and roles into memory. Nothing may have been applied to d since it was opened.
func (a *applier) attach(d *engine.Database) error {
	a.database = d
	a.disk = mvcc.Reader{DB: d.DB, OnDisk: true}
	a.recent = mvcc.NewRecent(d.State.Load().Applied, a.recentBytes)
	migration, err := engine.ReadMigration(d.DB)
	if err = errors.Join(err, a.loadAlarms(d), a.loadLeases(d), a.loadAuth(d)); err != nil {
		return err
	}
	if a.journal, err = engine.NewJournalWriter(d.DB); err != nil {
		return err
	}
	a.quotas = quotas{growth: map[int]mvcc.QuotaAmount{}}
	if a.quotas.Quotas, err = readQuotas(d.DB); err != nil {
		return err
	}
	if a.founding, err = engine.ReadFounding(d.DB); err != nil {
		return err
	}
	st := *d.State.Load()
	st.Journal, st.Quotas, st.Founding = a.journal.State(), a.quotas.publish(), a.founding
	st.Auth, st.Migration, a.migration = a.auth, migration, migration
	d.State.Store(&st)
	// Find the newest stored revision. During a migration from etcd, it can be above the store's current revision.
	newest := max(st.Current, migration.Last.Revision)
	d.Summary = mvcc.NewSummary(newest, cmp.Or(a.summaryLimits, mvcc.DefaultSummaryLimits()))
	d.Hot.Reset(newest)
	a.View = engine.ViewWithPending(d, &a.pending)
	a.Newest = func(key []byte) (mvcc.Change, bool, error) { return a.latest(key, false) }
	return nil
}

// apply executes the commands of one Apply call.
func (a *applier) apply(through uint64, entries []statemachine.Entry) (results []statemachine.Result, err error) {
	if at := a.database.State.Load().Applied; through < at || len(entries) > 0 && entries[0].Index <= at {
		return nil, fmt.Errorf("apply up to index %d: index %d is already applied", through, at)
	}
	defer func() {
		if ferr := a.finish(); err == nil && ferr != nil {
			results, err = nil, ferr
		}
	}()
	if err := a.start(); err != nil {
		return nil, err
	}
	if err := a.prefetchPuts(entries); err != nil {
		return nil, err
	}
	results = make([]statemachine.Result, len(entries))
	for i, e := range entries {
		reply, err := a.run(e)
		if err != nil {
			return nil, err
		}
		if e.Wanted {
			results[i] = reply
		}
	}
	return results, a.commit(&engine.State{Applied: through, Current: a.baseRevision, Compacted: a.Compacted})
}

// start prepares for the commands of one Apply call.
func (a *applier) start() error {
	st := a.database.State.Load()
	a.Rev, a.baseRevision, a.Compacted = st.Current, st.Current, st.Compacted
	a.firstChange, a.partialBatches, a.detachedKeys, a.recent.Added = 0, 0, 0, 0
	a.spansCalls, a.keyGrowth = false, st.KeyGrowth
	a.responseRoom = a.limits.responseBytes
	a.Indexed = a.database.Index.Complete()
	a.disk.Indexed = a.Indexed
	if !a.database.Flushed.Swap(false) {
		return nil
	}
	durable, err := a.database.Durable()
	if err != nil {
		return err
	}
	a.recent.Flushed(durable, st.Applied)
	return nil
}

// finish ends an Apply call. It closes the iterators and drops all references to the
// commands' bytes, which the caller of Apply may then reuse.
func (a *applier) finish() error {
	a.pending.Reset()
	a.putKeys.reset()
	a.txnKeys.reset()
	a.unversioned.reset()
	a.store.leases.changedKeys = nil
	return errors.Join(a.Close(), a.disk.Close())
}

// run executes one command. An error is fatal for this member.
func (a *applier) run(e statemachine.Entry) (Reply, error) {
	a.wanted, a.firstChange, a.changeCount = e.Wanted, len(a.pending.Changes), 0
	keyGrowth := a.keyGrowth
	a.Memory = engine.Allowance{Limit: max(a.responseRoom, smallResponseBytes)}
	resp, err := a.execute(e)
	if err != nil {
		if !refuses(err) {
			return Reply{}, err
		}
		if a.changeCount > len(a.pending.Changes)-a.firstChange {
			return Reply{}, fmt.Errorf("log entry %d was refused after a part of its changes was written: %w", e.Index, err)
		}
		a.changeCount, a.keyGrowth = 0, keyGrowth
		a.pending.Rollback(a.firstChange)
		a.unversioned.rollback()
		clear(a.quotas.growth)
		resp = nil
	}
	a.updateQuotaUsage()
	a.unversioned.accept()
	if a.changeCount > 0 {
		a.baseRevision++
	}
	a.Rev = a.baseRevision
	if err == nil && a.journal.On {
		if err := a.endEntry(); err != nil {
			return Reply{}, err
		}
	}
	if err == nil && a.Memory.Exceeded() {
		resp, err = nil, ErrResponseDropped
	} else {
		a.responseRoom -= a.Memory.Needed
	}
	a.Memory = engine.Allowance{} // the next response must not share memory with this one
	return Reply{Response: resp, Err: err}, a.writeIfFull()
}

// smallResponseBytes is the size up to which a response is built even if earlier commands of the Apply call have used
// up Options.MaxResponseBytes.
const smallResponseBytes = 4 << 20

// refuses reports whether err only rejects one command. Any other error stops the member.
func refuses(err error) bool {
	_, grpc := status.FromError(err)
	return grpc || errors.Is(err, ErrBadCommand) || errors.Is(err, ErrLeaseTerm) || errors.Is(err, errStaleStep) ||
		errors.Is(err, journal.ErrStale)
}

// execute executes a command if the alarms and the permissions at this point of the log
// allow it. Like etcd, it checks the alarms first. The response is undefined if no caller
// on this member waits for it.
func (a *applier) execute(e statemachine.Entry) (proto.Message, error) {
	c, err := decodeCommand(e, a.expanded.alloc)
	if err != nil {
		return nil, err
	}
	a.beginEntry(c.stamp)
	switch {
	case c.op == opBump:
		return a.header(), a.bump(c.revisions)
	case c.op == opJump:
		return a.header(), a.jump(c.revisions)
	case c.initialRetention:
		a.recordInitialRetention()
		return a.header(), nil
	case a.founding.JumpAbove != 0:
		return nil, ErrJumpDue
	case c.journal != nil:
		return a.header(), a.journal.Apply(c.journal, a.baseRevision)
	case c.step != nil:
		return &pb.ResponseHeader{}, a.migrate(c.step)
	}
	if err := a.checkMigration(&c); err != nil {
		return nil, err
	}
	switch c.op {
	case opQuota:
		return a.header(), a.setQuota(c.quota.Quota)
	case opQuotaCount:
		a.addQuotaCount(c.quota)
		return a.header(), nil
	}
	if err := a.checkAlarms(&c); err != nil {
		return nil, err
	}
	if err := a.checkPermission(&c); err != nil {
		return nil, err
	}
	if a.store.opt.OnExecute != nil && c.op != opPut {
		if done := a.store.opt.OnExecute(c.caller, c.request); done != nil {
			defer done()
		}
	}
	switch r := c.request.(type) {
	case *pb.PutRequest:
		return a.runPut(r)
	case *pb.DeleteRangeRequest:
		return a.runDelete(r)
	case *pb.TxnRequest:
		return a.runTxn(r)
	case *pb.CompactionRequest:
		return a.compact(r)
	case *pb.LeaseGrantRequest:
		return a.grant(r)
	case *pb.LeaseRevokeRequest:
		return a.revoke(c.term, r.GetID())
	case *pb.LeaseCheckpointRequest:
		return a.checkpoint(c.term, c.seq, r)
	case *pb.AlarmRequest:
		return a.runAlarm(r)
	}
	return a.runAuth(c.request, e.Index)
}

// header returns the header of a response to a request that changes no keys.
func (a *applier) header() *pb.ResponseHeader { return &pb.ResponseHeader{Revision: a.baseRevision} }

// latest returns the newest version of key, and whether the key exists. If whole is false, only the result's Revision,
// Meta and ValueLen are valid.
//
// The fast path checks the current Apply call's changes, then the cache of recent writes, and finally Pebble's flushed
// tables. The order matters, because recent writes may not be flushed yet.
func (a *applier) latest(key []byte, whole bool) (mvcc.Change, bool, error) {
	if whole || a.recent.Overflowed { // a partial batch did not fit into recent
		return a.Lookup(key, math.MaxInt64, mvcc.Detail(whole))
	}
	if c := a.pending.VersionAt(key, math.MaxInt64); c != nil {
		return *c, !c.Deleted(), nil
	}
	if m, ok := a.recent.Get(key); ok {
		return m.Change(), m.Version > 0, nil
	}
	for _, p := range [...]*prefetched{&a.putKeys, &a.txnKeys} {
		if m, ok := p.get(key); ok {
			return m.Change(), m.Version > 0, nil
		}
	}
	return a.disk.Find(key, mvcc.Revision{Main: math.MaxInt64, Sub: mvcc.Newest}, mvcc.KeysOnly)
}

// write records a new version of key as a change of the current command. key and value
// must not be modified until the Apply call ends.
func (a *applier) write(key, value []byte, m mvcc.Meta) error {
	if int64(a.changeCount) >= math.MaxUint32 {
		return fmt.Errorf("revision %d: the command makes more than %d changes", a.baseRevision+1, uint32(math.MaxUint32))
	}
	a.Rev = a.baseRevision + 1
	a.pending.Add(mvcc.Change{Key: key, Value: value, Revision: mvcc.Revision{Main: a.Rev, Sub: uint32(a.changeCount)}, Meta: m})
	a.changeCount++
	a.countKey(m.Version != 1, m.Version != 0)
	a.entry.Bytes += int64(len(key) + len(value))
	return nil
}

// compact sets the revision below which history can't be read. That history is deleted
// later, in the background.
func (a *applier) compact(r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	switch rev := r.GetRevision(); {
	case rev <= a.Compacted:
		return nil, ErrCompacted
	case rev > a.baseRevision:
		return nil, ErrFutureRev
	default:
		a.Compacted, a.entry.Compacted, a.entry.compaction = rev, rev, true
	}
	return &pb.CompactionResponse{Header: a.header()}, nil
}
