package server

import (
	"context"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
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
		for _, code := range []string{reasoncode.AlarmCorrupt, reasoncode.DataDiffers} {
			namesN3 := func(r event.Reason) bool { return r.Code == code && r.Peer == 3 && strings.Contains(r.Text, "n3") }
			if why := r.Why(); len(why) != 2 || !slices.ContainsFunc(why, namesN3) {
				t.Errorf("why lacks %s: %+v", code, why)
			}
		}
	})
}
