package migration

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv/migrationstate"
)

// users returns the version of the cluster's users and roles. The result is zero for
// etcd 3.4, which does not report it.
func (r *remote) users(ctx context.Context) (migrationstate.Users, error) {
	resp, err := pb.NewAuthClient(r.conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
	if status.Code(err) == codes.Unimplemented {
		return migrationstate.Users{}, nil
	}
	return migrationstate.Users{Enabled: resp.GetEnabled(), Revision: max(resp.GetAuthRevision(), 1)}, err
}

// summary returns a summary of the cluster's current data.
func (r *remote) summary(ctx context.Context) (s migrationstate.Summary, err error) {
	ids, err := r.leases(ctx)
	if err != nil {
		return s, err
	}
	for id := range ids {
		s.Leases += hashLease(id)
	}
	if s.Users, err = r.users(ctx); err != nil {
		return s, err
	}
	s.Revision, err = r.revision(ctx)
	return s, err
}

func (m *Migrator) users() migrationstate.Users {
	auth := m.Store.Auth()
	return migrationstate.Users{Enabled: auth.Enabled(), Revision: auth.Revision()}
}

// summary returns a summary of the local store's data.
func (m *Migrator) summary() migrationstate.Summary {
	s := migrationstate.Summary{Revision: m.revision(), Users: m.users()}
	for _, l := range m.Store.Leases() {
		s.Leases += hashLease(l.ID)
	}
	return s
}

func hashLease(id int64) uint64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(nil, uint64(id)))
	return binary.BigEndian.Uint64(sum[:])
}

// usersDiffer reports whether a and b are both known, and differ.
func usersDiffer(a, b migrationstate.Users) bool { return a != b && a.Revision != 0 && b.Revision != 0 }

// describeChange says how a cluster has changed between two summaries. It returns "" if
// they show no change.
func describeChange(before, now migrationstate.Summary) string {
	switch {
	case now.Revision != before.Revision:
		return fmt.Sprintf("its revision went from %d to %d", before.Revision, now.Revision)
	case usersDiffer(before.Users, now.Users):
		return "its users or roles were changed"
	case now.Leases != before.Leases:
		return "a lease was granted, was revoked or has expired"
	}
	return ""
}
