package bulk

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// LimitLease returns l with its TTL and remaining time limited to the range that the store accepts.
func LimitLease(l etcdsnap.Lease) etcdsnap.Lease {
	l.TTL, l.Remaining = min(max(l.TTL, 1), etcdsnap.MaxLeaseTTL), min(max(l.Remaining, 0), etcdsnap.MaxLeaseTTL)
	return l
}

// unversioned holds the leases, users, roles and quotas in memory, as a running store does.
type unversioned struct {
	leases       map[int64]etcdsnap.Lease
	users        map[string]*authpb.User
	roles        map[string]*authpb.Role
	quotas       map[string]etcdsnap.Quota
	authEnabled  bool
	authRevision uint64

	// These fields are set only for a file in etcd's format.
	alarms        []*pb.AlarmMember
	keepEmptyAuth bool  // write the settings of authentication even if they are the default
	uncounted     int64 // the value for mvcc.QuotaRecord.Uncounted; 0 stands for the store's revision
}

func newUnversioned() unversioned {
	return unversioned{
		leases: map[int64]etcdsnap.Lease{},
		users:  map[string]*authpb.User{},
		roles:  map[string]*authpb.Role{},
		quotas: map[string]etcdsnap.Quota{},
	}
}

// apply applies the changes of leases, users, roles and quotas in e.
func (u *unversioned) apply(e *journal.Entry) error {
	for _, l := range e.Leases {
		if l.ID == 0 || l.TTL < 1 || l.TTL > etcdsnap.MaxLeaseTTL || l.Remaining < 0 {
			return etcdsnap.Damaged("lease %x has a TTL of %d seconds, of which %d remain", l.ID, l.TTL, l.Remaining)
		}
		u.leases[l.ID] = l
	}
	for _, id := range e.Revoked {
		delete(u.leases, id)
	}
	for _, q := range e.Quotas {
		switch {
		case !q.Valid():
			return etcdsnap.Damaged("invalid quota for the prefix %.100q", q.Prefix)
		case q.Unlimited():
			delete(u.quotas, q.Prefix)
		default:
			u.quotas[q.Prefix] = q
		}
	}
	if e.Auth == nil {
		return nil
	}
	u.authEnabled, u.authRevision = e.Auth.Enabled, e.Auth.Revision
	return cmp.Or(update(u.users, e.Auth.Users, e.Auth.DeletedUsers), update(u.roles, e.Auth.Roles, e.Auth.DeletedRoles))
}

// userOrRole is a user or a role.
type userOrRole interface {
	proto.Message
	GetName() []byte
}

func update[M userOrRole](all map[string]M, changed []M, deleted []string) error {
	for _, m := range changed {
		if len(m.GetName()) == 0 {
			return etcdsnap.Damaged("a user or role has no name")
		}
		all[string(m.GetName())] = proto.CloneOf(m)
	}
	for _, name := range deleted {
		delete(all, name)
	}
	return nil
}

// write encodes the leases, alarms, quotas, users and roles, and passes them to set in the order of their Pebble keys.
// revision is the store's current revision.
func (u *unversioned) write(revision int64, set func(key, value []byte) error) error {
	for _, id := range slices.SortedFunc(maps.Keys(u.leases), func(a, b int64) int { return cmp.Compare(uint64(a), uint64(b)) }) {
		if err := set(mvcc.LeaseKey(id), mvcc.EncodeLease(u.leases[id])); err != nil {
			return err
		}
	}
	if len(u.alarms) > 0 {
		stored, err := proto.MarshalOptions{Deterministic: true}.Marshal(&pb.AlarmResponse{Alarms: u.alarms})
		if err = cmp.Or(err, set(mvcc.AlarmsKey(), stored)); err != nil {
			return err
		}
	}
	for _, prefix := range slices.Sorted(maps.Keys(u.quotas)) {
		r := mvcc.QuotaRecord{Quota: u.quotas[prefix], Uncounted: cmp.Or(u.uncounted, revision)}
		if err := set(mvcc.QuotaKey(prefix), r.Append(nil)); err != nil {
			return err
		}
	}
	empty := auth.New()
	if !u.keepEmptyAuth && !u.authEnabled && u.authRevision == empty.Revision() && len(u.users)+len(u.roles) == 0 {
		return nil // a store that never had users has no records of them
	}
	users, roles := slices.Collect(maps.Values(u.users)), slices.Collect(maps.Values(u.roles))
	_, records, err := auth.Replace(empty, u.authEnabled, u.authRevision, users, roles)
	if err != nil {
		return etcdsnap.Damaged("%v", err)
	}
	slices.SortFunc(records, func(a, b auth.Write) int { return bytes.Compare(a.Key, b.Key) })
	for _, r := range records {
		if err := set(r.Key, r.Value); err != nil {
			return err
		}
	}
	return nil
}
