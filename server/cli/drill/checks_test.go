package drill

import (
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

// finalChecks run in this order after the clients have stopped.
var finalChecks = []struct {
	rule  string
	check func(*run) error
}{
	{"a lease that is not renewed ends", (*run).checkLeasesEnd},
	{"backups are kept for their time, and no longer", (*run).checkRetention},
	{"all members have all writes", (*run).checkMembersAgree},
	{"a witness has no keys or values", (*run).checkWitnessHasNoData},
	{"a witness with a witness token has no keyring", (*run).checkWitnessHasNoKeyring},
	{"a quota counts exactly the keys of its prefix", (*run).checkQuotas},
	{"an idle server holds nothing for past requests", (*run).checkIdle},
	{"a restart doesn't change the hash, and is recorded", (*run).checkHashAcrossRestart},
	{"any restore point equals the recorded state", (*run).checkRestorePoints},
	{"a snapshot file has the recorded state", (*run).checkSnapshotFile},
}

// retry calls f until it succeeds, for up to 30 seconds.
func (r *run) retry(f func(ctx context.Context) error) error {
	return eventually.Within(30*time.Second, func() error { return within(r.ctx, 10*time.Second, f) })
}

// checkKeptWrites checks that the healing has not discarded the last copy of acknowledged writes.
func (e *episode) checkKeptWrites() {
	revision := e.mustKeep.Load()
	if revision == 0 || e.powerFailed.Load() || e.ctx.Err() != nil {
		return
	}
	err := e.retry(func(ctx context.Context) error {
		resp, err := pb.NewKVClient(e.root.conn(e.leader())).Range(ctx, allKeys(revision))
		if err == nil {
			return e.history.compare(revision, resp.Kvs)
		} else if errors.Is(err, rpctypes.ErrGRPCCompacted) {
			return nil
		}
		return err
	})
	if err != nil {
		e.fail("a member had applied revision %d, which is lost after the healing: %v", revision, err)
	}
}

func (r *run) checkLeasesEnd() error {
	return r.retry(func(ctx context.Context) error {
		resp, err := pb.NewLeaseClient(r.root.conn(r.leader())).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		if len(resp.GetLeases()) > 0 {
			return fmt.Errorf("there are still %v", resp.Leases)
		}
		return err
	})
}

func (r *run) checkMembersAgree() error {
	return r.retry(func(ctx context.Context) error {
		hashes := map[string][]string{}
		for _, m := range r.all() {
			all, err := r.root.read(ctx, m, allKeys(0))
			if err != nil {
				return err
			}
			resp, err := pb.NewMaintenanceClient(r.root.conn(m)).HashKV(ctx, &pb.HashKVRequest{})
			if err != nil {
				return err
			}
			metrics, err := r.root.get(ctx, m, "/metrics")
			if err != nil {
				return err
			}
			if !strings.Contains(metrics, fmt.Sprintf("\netcd_debugging_mvcc_keys_total %d\n", all.Count)) {
				return fmt.Errorf("the metrics of %s don't count its %d keys", m.Name, all.Count)
			}
			hash := fmt.Sprintf("%d keys and the hash %x at revision %d", all.Count, resp.Hash, all.Header.Revision)
			hashes[hash] = append(hashes[hash], m.Name)
		}
		if len(hashes) > 1 {
			return fmt.Errorf("the members have %v", hashes)
		}
		return r.awaitRecord(ctx)
	})
}

// idleGauges are the metrics that are 0 on a server without clients.
var idleGauges = []string{
	"etcd_debugging_mvcc_watch_stream_total", "etcd_debugging_mvcc_watcher_total", "etcd_server_proposals_pending",
	"muster_response_memory_used_bytes", "muster_response_memory_waiting_requests", "muster_password_waiting_requests",
	"etcd_debugging_mvcc_pending_events_total", queuedWrites, queuedReads,
}

// requestFunctions run only while a server handles a request.
var requestFunctions = []string{"grpc.(*Server).handleStream", "net/http.(*conn).serve", "server/internal/clientport/etcdapi."}

// checkIdle closes all connections of clients. Those of vanished clients stay open on the servers' side.
func (r *run) checkIdle() error {
	r.stopRecording()
	r.root.close()
	return r.retry(func(ctx context.Context) error {
		time.Sleep(time.Second)
		for _, stack := range goroutines() {
			if slices.ContainsFunc(requestFunctions, func(f string) bool { return strings.Contains(stack, f) }) {
				return fmt.Errorf("a goroutine remains:\n%s", stack)
			}
		}
		for _, m := range r.all() {
			if names := slices.DeleteFunc(m.Disk().OpenButRemoved(), closedByGC); len(names) > 0 {
				return fmt.Errorf("%s keeps removed files open: %q", m.Name, names)
			}
			metrics, err := r.root.get(ctx, m, "/metrics")
			if err != nil {
				return err
			}
			for _, name := range idleGauges {
				if !strings.Contains(metrics, "\n"+name+" 0\n") {
					return fmt.Errorf("%s has %s", m.Name, regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(name)+` .*`).FindString(metrics))
				}
			}
		}
		return nil
	})
}

// closedByGC reports whether name is a file that Pebble forgets to close: the options of a checkpoint, after a failed
// write. The garbage collector closes such a file on a real disk, but not on the disk in memory.
func closedByGC(name string) bool { return strings.HasPrefix(path.Base(name), "OPTIONS-") }

var bubble = regexp.MustCompile(`synctest bubble \d+\]`)

// goroutines returns the stacks of the other goroutines in the caller's bubble.
func goroutines() (stacks []string) {
	b := make([]byte, 4<<20)
	all := strings.Split(string(b[:runtime.Stack(b, true)]), "\n\n")
	own := bubble.FindString(all[0])
	for _, stack := range all[1:] {
		if header, _, _ := strings.Cut(stack, "\n"); strings.Contains(header, own) {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

func (r *run) checkHashAcrossRestart() error {
	m := pick(r.dice, r.all()...)
	var hashes []*pb.HashResponse
	hash := func(ctx context.Context) error {
		if _, err := r.root.read(ctx, m, &pb.RangeRequest{Key: []byte("x")}); err != nil { // waits until m has caught up
			return err
		}
		resp, err := pb.NewMaintenanceClient(r.root.conn(m)).Hash(ctx, &pb.HashRequest{})
		if err == nil {
			hashes = append(hashes, resp)
		}
		return err
	}
	compacted := r.compactedAt(m)
	if err := r.retry(hash); err != nil {
		return err
	}
	m.Stop()
	if err := r.retry(hash); err != nil {
		return err
	}
	if r.compactedAt(m) == compacted && hashes[0].Hash != hashes[1].Hash {
		return fmt.Errorf("%s had the hash %x, and now has %x", m.Name, hashes[0].Hash, hashes[1].Hash)
	}
	return r.retry(func(ctx context.Context) error {
		events, err := r.root.get(ctx, m, "/v1/events")
		if err == nil && !strings.Contains(events, m.Name+" was restarted") {
			return fmt.Errorf("the events of %s lack its restart: %s", m.Name, events)
		}
		return err
	})
}

// compactedAt returns the revision up to which a member has compacted its history.
func (r *run) compactedAt(m *member) int64 {
	resp, _ := pb.NewMaintenanceClient(r.root.conn(m)).HashKV(r.ctx, &pb.HashKVRequest{})
	return resp.GetCompactRevision()
}
