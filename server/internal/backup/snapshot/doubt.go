package snapshot

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// These are gRPC metadata keys of Maintenance.Snapshot. etcd, and muster 0.6.0, don't know them.
const (
	// AllowDoubtKey is set by a client that wants a snapshot even if the member is known to hold wrong data.
	AllowDoubtKey = "muster-snapshot-allow-doubt"
	// DoubtKey is in the header of the response to a client that has set [ProgressKey]. Its value is the Note.Doubt of
	// the file, as JSON.
	DoubtKey = "muster-snapshot-doubt-bin"
)

// StoreDoubt returns the lines of Note.Doubt that follow from the alarms and the migration of s.
func StoreDoubt(s *kv.Store) (doubt []string) {
	var corrupt, moved bool
	for _, a := range s.Alarms() {
		if a.MemberID == etcdsnap.MigrationAlarm {
			moved = true
		} else if a.Alarm == pb.AlarmType_CORRUPT {
			corrupt = true
		}
	}
	if corrupt {
		doubt = append(doubt, "possibly correct values: the alarm CORRUPT was raised")
	}
	if moved {
		doubt = append(doubt, "possibly later writes: a migration had moved the data to another cluster")
	}
	if s.Migration().ReadOnly() {
		doubt = append(doubt, "possibly writes that etcd has acknowledged: the migration from etcd was not finished")
	}
	return doubt
}
