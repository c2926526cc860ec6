package server

import (
	"context"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// A member whose keys differ from those of the others is named in an alarm.
func TestCorruptCheck(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		r.node.set(func(st *cluster.Status) {
			st.Members = nil
			for id, name := range []string{"n1", "n2", "n3"} {
				st.Members = append(st.Members, cluster.MemberStatus{Member: cluster.Member{ID: cluster.NodeID(id + 1), Name: name}})
			}
		})
		r.node.mu.Lock()
		r.node.ask = func(ctx context.Context, to cluster.NodeID, req []byte) ([]byte, error) {
			if to == 3 {
				return []byte(`{"hash":1,"compacted":-1}`), nil
			}
			return r.callbacks.requests.Answer(ctx, 1, req)
		}
		r.node.mu.Unlock()
		maintenance.HashService(r.services, false, maintenance.HashSchedule{AtStart: true}).Run(t.Context())
		if a := r.store.Alarms(); len(a) != 1 || a[0].Alarm != pb.AlarmType_CORRUPT || a[0].MemberID != 3 {
			t.Errorf("alarms: %v", a)
		}
		if why := r.Why(); len(why) != 1 || why[0].Code != "alarm_corrupt" || why[0].Peer != 3 || !strings.Contains(why[0].Text, "n3") {
			t.Errorf("why: %+v", why)
		}

	})
}
