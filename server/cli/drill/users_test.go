package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
)

// This file has an administrator's changes of users and roles, which may not disturb the clients that keep their rights.

// addUser adds a user, and a role of the same name that may use the keys with some prefixes. The password is the name.
func addUser(ctx context.Context, auth pb.AuthClient, name string, prefixes ...string) error {
	err := cmp.Or(
		errorOf(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name})),
		errorOf(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})),
		errorOf(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})),
	)
	for _, prefix := range prefixes {
		grant := &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: permission(prefix)}
		err = cmp.Or(err, errorOf(auth.RoleGrantPermission(ctx, grant)))
	}
	return err
}

// enableAuth adds root and the user ann, and enables authentication. A watch and a lock waiter that have started
// before the last compaction must survive that, and so must the writes of a client with a certificate.
func (r *run) enableAuth(ctx context.Context) error {
	auth := pb.NewAuthClient(r.root.conn(r.leader()))
	if err := cmp.Or(addUser(ctx, auth, "root"), addUser(ctx, auth, "ann", annPrefix)); err != nil {
		return err
	}
	prepared := r.newCaller("root")
	prepared.tls = r.root.tls // until authentication is enabled, only the cluster token admits a client
	c, err := prepared.connect(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	f, err := c.follow(ctx, quietPrefix)
	if err != nil {
		return err
	}
	waiter := make(chan error, 1)
	var enableErr error
	err = c.withLock(ctx, "auth", func() {
		c.tasks.Go(func() { waiter <- c.withLock(ctx, "auth", func() {}) })
		sleep(ctx, time.Second)
		enableErr = r.outdateWatches(ctx)
		r.lastOpen, _ = r.history.revisions()
		r.say("the operator enables authentication")
		var requests errgroup.Group
		requests.Go(func() error { return errorOf(auth.AuthEnable(ctx, &pb.AuthEnableRequest{})) })
		for i := 0; r.root.tls != nil && i < 20; i++ { // the cluster token's certificate is root's
			leases := pb.NewLeaseClient(r.root.conn(r.leader()))
			requests.Go(func() error {
				sleep(ctx, time.Duration(i)*100*time.Microsecond)
				return errorOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 2}))
			})
		}
		enableErr = cmp.Or(enableErr, requests.Wait())
		r.root = r.newCaller("root")
		sleep(ctx, time.Second)
	})
	if err := cmp.Or(err, enableErr); err != nil {
		return err
	}
	if err := <-waiter; err != nil {
		return fmt.Errorf("wait for a lock during auth enable: %w", err)
	}
	return c.checkWatch(ctx, f)
}

// checkWatch puts a key, and returns an error unless the cache gets it within three seconds.
func (c *etcdClient) checkWatch(ctx context.Context, f *cache) error {
	return within(ctx, 3*time.Second, func(ctx context.Context) error {
		revision, err := c.put(ctx, f.prefix+"key")
		if err != nil {
			return fmt.Errorf("put: %w", err)
		} else if !f.await(ctx, revision) {
			return fmt.Errorf("the watch of %s has not got revision %d", f.prefix, revision)
		}
		return nil
	})
}

// uniqueName returns a name that no user, role or prefix has yet.
func (r *run) uniqueName(kind string) string { return fmt.Sprint(kind, r.changes.Add(1)) }

// changeUsers adds, changes and deletes a user and a role that no client uses. It pauses after each change.
func (e *episode) changeUsers(ctx context.Context, d dice, pause time.Duration) {
	name, auth := e.uniqueName("other"), pb.NewAuthClient(e.root.conn(pick(d, e.all()...)))
	revoke := &pb.AuthRoleRevokePermissionRequest{Role: name, Key: []byte(name + "/"), RangeEnd: prefixEnd(name + "/")}
	for _, change := range []func() error{
		func() error { return addUser(ctx, auth, name, name+"/") },
		func() error {
			return errorOf(auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: name, HashedPassword: "bm9uZQ=="}))
		},
		func() error { return errorOf(auth.RoleRevokePermission(ctx, revoke)) },
		func() error { return errorOf(auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: name})) },
		func() error { return errorOf(auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: name})) },
	} {
		if change() != nil || !sleep(ctx, d.between(0, pause)) {
			return
		}
	}
}

// changeUnrelatedUsers changes users and roles that no client uses, while other faults occur.
func changeUnrelatedUsers(e *episode, d dice) bool {
	if !e.options.users {
		return false
	}
	e.say("the operator changes unrelated users and roles")
	ctx, cancel := context.WithTimeout(e.ctx, 5*time.Second)
	defer cancel()
	for sleep(ctx, 100*time.Millisecond) {
		e.changeUsers(ctx, d, time.Second)
	}
	return true
}

// newTenant adds a user who may use the keys with some prefixes. It returns a caller with that user's password, or
// perhaps with a certificate.
func (e *episode) newTenant(ctx context.Context, d dice, name string, prefixes ...string) (*caller, error) {
	certified := d.percent(60) && e.options.clientTLS()
	e.say("the operator adds the user %s; it has a certificate: %v", name, certified)
	if err := addUser(ctx, pb.NewAuthClient(e.root.conn(e.leader())), name, prefixes...); err != nil {
		return nil, err
	} else if certified {
		return e.newCertified(ctx, name)
	}
	return e.newCaller(name), nil
}

// undisturbed plays a step that needs users, and in which nothing may fail.
func (e *episode) undisturbed(what string, step func(ctx context.Context) error) bool {
	if !e.options.users {
		return false
	}
	if err := within(e.ctx, time.Minute, step); err != nil && !e.isOverQuota(err) {
		e.fail("%s: %v", what, err)
	}
	return true
}

// provisionUsers changes unrelated users and roles in quick succession, while a user's programs start, log in, write
// and watch. Then it sets that user's password to the one that it has. No request may fail, and no stream may end.
func provisionUsers(e *episode, d dice) bool {
	name, slow, lag := e.uniqueName("tenant"), e.target(d), pick(d, 0, 10*time.Millisecond)
	// As in etcd, a login or a write starts again if a change overtakes it. So some pauses must last as long as a write.
	pause := pick[time.Duration](d, 5, 20) * (lag + e.options.sync + 4*e.options.latency)
	return e.undisturbed("while users were provisioned", func(ctx context.Context) error {
		slow.SetApplyDelay(lag)
		defer slow.SetApplyDelay(0)
		tenant, err := e.newTenant(ctx, d, name, name+"/", lockPrefix+name+"/")
		if err != nil {
			return err
		}
		steady, err := tenant.connect(ctx)
		if err != nil {
			return err
		}
		defer steady.close()
		f, err := steady.follow(ctx, name+"/steady/")
		if err := cmp.Or(err, e.outdateWatches(ctx)); err != nil {
			return err
		}
		changing, stop := context.WithCancel(ctx)
		var operator sync.WaitGroup
		operator.Go(func() {
			for sleep(changing, pause) {
				e.changeUsers(changing, d, pause)
			}
		})
		for n := 0; n < 6 && err == nil; n++ {
			err = errors.Join(tenant.startProgram(ctx, name))
		}
		stop()
		operator.Wait()
		if err := cmp.Or(err, steady.checkWatch(ctx, f), steady.hiddenError()); err != nil {
			return err
		}
		e.say("the operator sets the unchanged password of %s", name)
		same := &pb.AuthUserChangePasswordRequest{Name: name, Password: name}
		if err := errorOf(pb.NewAuthClient(e.root.conn(e.leader())).UserChangePassword(ctx, same)); err != nil {
			return err
		}
		return cmp.Or(steady.checkWatch(ctx, f), steady.watches.interruption()) // as in etcd, the client has to log in again
	})
}

// startProgram does what a program does at its start: it connects, lists and watches a prefix, takes a lock, and
// writes. The prefix and the lock have the given name. hidden is the result of [etcdClient.hiddenError].
func (c *caller) startProgram(ctx context.Context, name string) (hidden, err error) {
	etcd, err := c.connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("log in: %w", err)
	}
	defer etcd.close()
	err = within(ctx, 10*time.Second, func(ctx context.Context) error {
		f, err := etcd.follow(ctx, name+"/new/")
		if err != nil {
			return fmt.Errorf("list and watch: %w", err)
		}
		if err := etcd.withLock(ctx, name, func() {}); err != nil {
			return fmt.Errorf("lock: %w", err)
		}
		return etcd.checkWatch(ctx, f)
	})
	return etcd.hiddenError(), err
}

// revokeOnePrefix revokes one of two prefixes that a client watches on one stream. Only that watch may end.
func revokeOnePrefix(e *episode, d dice) bool {
	name := e.uniqueName("tenant")
	keptPrefix, gonePrefix := name+"/kept/", name+"/gone/"
	return e.undisturbed("when one of two prefixes was revoked", func(ctx context.Context) error {
		tenant, err := e.newTenant(ctx, d, name, keptPrefix, gonePrefix)
		if err != nil {
			return err
		}
		c, err := tenant.connect(ctx)
		if err != nil {
			return err
		}
		defer c.close()
		kept, keptErr := c.follow(ctx, keptPrefix)
		gone, goneErr := c.follow(ctx, gonePrefix)
		if err := cmp.Or(keptErr, goneErr, e.outdateWatches(ctx)); err != nil {
			return err
		}
		e.say("the operator revokes %s", gonePrefix)
		c.watches.revoke(gonePrefix)
		revoke := &pb.AuthRoleRevokePermissionRequest{Role: name, Key: []byte(gonePrefix), RangeEnd: prefixEnd(gonePrefix)}
		if err := errorOf(pb.NewAuthClient(e.root.conn(e.leader())).RoleRevokePermission(ctx, revoke)); err != nil {
			return err
		}
		listed := gone.revision.Load()
		if err := e.root.put(ctx, e.leader(), gonePrefix+"key", 10); err != nil {
			return err
		}
		select {
		case <-gone.ended:
		case <-time.After(3 * time.Second):
			return errors.New("the watch of that prefix has not ended")
		}
		if gone.revision.Load() != listed {
			return errors.New("the watch of that prefix has got a later write")
		}
		return c.checkWatch(ctx, kept)
	})
}
