package drill

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// This file has the clients that check that no caller gets more than its permission.

// tryWithoutCredentials checks that a caller without credentials can do nothing in a protected cluster.
func (c *client) tryWithoutCredentials() {
	if !c.run.options.users && !c.run.options.clientTLS() {
		return
	}
	stranger := c.newStranger()
	defer stranger.close()
	c.every(time.Second, func(ctx context.Context, m *member) error {
		if did := stranger.try(ctx, m, registerPrefix, c.dice); did != "" {
			c.fail("%s has let a caller without credentials %s", m.Name, did)
		}
		return nil
	})
}

// tryBeyondPermission checks that the user ann can use only her own keys, and those that root has lent her
// until root has revoked that permission.
func (c *client) tryBeyondPermission() {
	if !c.run.options.users {
		return
	}
	ann := c.newCaller("ann")
	defer ann.close()
	lent, revoked := permission(lentPrefix), true
	c.every(time.Second, func(ctx context.Context, m *member) error {
		auth := pb.NewAuthClient(c.conn(m))
		switch c.dice.IntN(12) {
		case 0:
			// A grant whose outcome is unknown may be applied later, and then no revocation can be relied on.
			if revoked {
				revoked = false
				if errorOf(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "ann", Perm: lent})) == nil {
					_ = ann.put(ctx, m, lentPrefix+"key", 10)
					revoke := &pb.AuthRoleRevokePermissionRequest{Role: "ann", Key: lent.Key, RangeEnd: lent.RangeEnd}
					revoked = errorOf(auth.RoleRevokePermission(ctx, revoke)) == nil
				}
			}
			fallthrough
		case 1:
			if m = pick(c.dice, c.all()...); revoked && errorOf(ann.read(ctx, m, &pb.RangeRequest{Key: []byte(lentPrefix + "key")})) == nil {
				c.violation("%s has let ann read a key after her permission was revoked", m.Name)
			}
		case 2, 3, 4:
			return ann.put(ctx, m, annPrefix+"key", 10)
		default:
			if did := ann.try(ctx, m, registerPrefix, c.dice); did != "" {
				c.fail("%s has let ann %s", m.Name, did)
			}
		}
		return nil
	})
}

// try sends one random request for the keys with a prefix, or for the whole cluster. If the request has
// returned data or changed something, try says what it did.
func (c *caller) try(ctx context.Context, m *member, prefix string, d dice) (did string) {
	conn, key, end := c.conn(m), []byte(prefix), prefixEnd(prefix)
	switch d.IntN(5) {
	case 0:
		resp, _ := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key, RangeEnd: end, Serializable: d.percent(70)})
		if resp.GetCount() > 0 {
			return "read keys"
		}
	case 1:
		if c.put(ctx, m, prefix+"intruder", 10) == nil {
			return "put a key"
		}
	case 2:
		s, err := pb.NewWatchClient(conn).Watch(ctx)
		create := &pb.WatchCreateRequest{Key: key, RangeEnd: end}
		if err != nil || s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
			break
		}
		for resp, err := s.Recv(); err == nil && !resp.Canceled; resp, err = s.Recv() {
			if len(resp.Events) > 0 {
				return "watch keys"
			}
		}
	case 3:
		if s, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{}); err == nil && errorOf(s.Recv()) == nil {
			return "save a snapshot"
		}
	case 4:
		if errorOf(c.admin(m).Approve(ctx, "intruder:2380")) == nil {
			return "approve a node"
		}
	}
	return ""
}
