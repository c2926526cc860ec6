package advice

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/wait"
)

// These tests check that `muster why` states as a cause only what the members know.

// neverSays asks the hosts every 300 ms for d, and fails if a reason matches the pattern.
func (w *world) neverSays(hosts string, d time.Duration, pattern string) {
	untrue, start := regexp.MustCompile(pattern), time.Now()
	var asking sync.WaitGroup
	defer asking.Wait()
	for ; time.Since(start) < d; time.Sleep(300 * time.Millisecond) {
		for at := range strings.FieldsSeq(hosts) {
			asking.Go(func() {
				for _, r := range w.why(at) {
					if said := r.Code + ": " + r.Text + "; " + r.WayOut; untrue.MatchString(said) {
						w.t.Errorf("after %v, %s says %s", time.Since(start), at, said)
					}
				}
			})
		}
	}
}

// A frozen member looks like one whose packets are all lost: its connections stay open for some seconds.
func TestFrozenMemberIsNotBlamedOnTheNetwork(t *testing.T) {
	t.Parallel()
	for frozen, others := range map[string]string{"n1": "n2 n3", "n3": "n1 n2", "n2 n3": "n1"} {
		inWorld(t, func(w *world) {
			w.found(three)
			w.net.Partition(strings.Fields(frozen))
			w.neverSays(others, 12*time.Second, "one_way_link|link_down|leader_not_heard|firewall|is running|are running")
			w.net.Heal()
		})
	}
}

func TestClientThatRetriesWithoutAQuorumIsNotBlamed(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.found(three)
		w.stop("n2 n3")
		conn := w.kit.Dial("n1:2379", nil)
		defer conn.Close()
		ctx, cancel := context.WithCancel(w.t.Context())
		needsLeader := metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
		var clients sync.WaitGroup
		clients.Go(func() {
			for wait.Sleep(ctx, time.Millisecond) == nil {
				if stream, err := pb.NewWatchClient(conn).Watch(needsLeader); err == nil {
					_, _ = stream.Recv()
				}
			}
		})
		clients.Go(func() {
			for ctx.Err() == nil {
				short, cancel := context.WithTimeout(ctx, 5*time.Millisecond)
				_, _ = pb.NewKVClient(conn).Range(short, &pb.RangeRequest{Key: []byte("k")})
				<-short.Done()
				cancel()
			}
		})
		w.neverSays("n1", 8*time.Second, "^client_|^requests_queued")
		cancel()
		clients.Wait()
	})
}

func TestFullDiskIsNotCalledStalled(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		const untrue = "stalled disk|been stalled|slow disk|disk errors|its network|compact the history"
		logWith(diskFault{write: syscall.ENOSPC})(w)
		w.neverSays(three, 8*time.Second, untrue)
		repairsDisks(w)
		w.neverSays(three, 8*time.Second, untrue)
		w.until("no reason is left", func() bool { return len(w.why("n3")) == 0 })
	})
}

func TestAlarmNoSpaceNamesItsCauseOnce(t *testing.T) {
	t.Parallel()
	for want, create := range map[string]func(*world){
		"the store has reached its quota on n1, n2 and n3": func(w *world) {
			overQuota(w)
			_, _ = w.put("n2", "large", 300_000), w.put("n3", "large", 300_000) // both are refused
		},
		"disk space is short on n1, n2 and n3": func(w *world) {
			w.found(three, "--quota-backend-bytes=1GiB")
			for _, name := range w.running() {
				w.breakDisk(name, "", diskFault{short: true})
			}
		},
	} {
		inWorld(t, func(w *world) {
			create(w)
			want := []string{fmt.Sprintf("no member takes puts: %s (alarm NOSPACE)", want)}
			for _, at := range w.running() {
				w.until(at+" says "+want[0], func() bool { return slices.Equal(texts(w.why(at), "alarm_nospace"), want) })
			}
		})
	}
}
