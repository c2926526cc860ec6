package drill

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/private"
)

// This file crashes all members just after a change of access, and starts each of them alone.

// right is a caller that may act as root, and a change that ends this.
type right struct {
	holder *caller
	change string // for the script
	end    func(ctx context.Context) error
	entry  []byte // a part of the change's log entry, and of no other
}

// grantRight adds a user with the role root, or a cluster token. It returns nil if the cluster can have neither.
func (e *episode) grantRight(ctx context.Context, kind int) (*right, error) {
	if e.options.clientTLS() && (kind == 0 || !e.options.users) {
		token, root := muster.NewToken(0), e.root.admin(e.leader())
		info, _ := muster.ParseToken(token)
		r := &right{holder: e.newStranger(), change: "token revoke", entry: []byte(info.ID + " was revoked")}
		r.holder.tls, _ = private.TokenTLS(token)
		r.end = func(ctx context.Context) error { return errorOf(root.RevokeToken(ctx, info.ID)) }
		return r, errorOf(root.AddToken(ctx, token))
	}
	if !e.options.users {
		return nil, nil
	}
	name, auth := fmt.Sprint("admin", e.changes.Add(1), "."), pb.NewAuthClient(e.root.conn(e.leader()))
	r := &right{holder: e.newCaller(name)}
	switch kind {
	case 0, 1:
		req := &pb.AuthUserDeleteRequest{Name: name}
		r.change, r.end = "user delete", func(ctx context.Context) error { return errorOf(auth.UserDelete(ctx, req)) }
		r.entry, _ = kv.Encode(req)
	case 2:
		req := &pb.AuthUserRevokeRoleRequest{Name: name, Role: "root"}
		r.change, r.end = "user revoke-role", func(ctx context.Context) error { return errorOf(auth.UserRevokeRole(ctx, req)) }
		r.entry, _ = kv.Encode(req)
	default:
		req := &pb.AuthUserChangePasswordRequest{Name: name, HashedPassword: "bm9uZQ=="}
		r.change, r.end = newPassword, func(ctx context.Context) error { return errorOf(auth.UserChangePassword(ctx, req)) }
		r.entry, _ = kv.Encode(req)
	}
	return r, cmp.Or(
		errorOf(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name})),
		errorOf(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: "root"})),
	)
}

const newPassword = "user passwd"

// use sends requests that need no quorum, and returns those that m has served.
func (r *right) use(ctx context.Context, m *member) (served []string) {
	requests := map[string]func(context.Context) error{
		"a read": func(ctx context.Context) error {
			return errorOf(pb.NewKVClient(r.holder.conn(m)).Range(ctx, &pb.RangeRequest{Key: []byte("x"), Serializable: true}))
		},
		"a hash": func(ctx context.Context) error {
			return errorOf(pb.NewMaintenanceClient(r.holder.conn(m)).HashKV(ctx, &pb.HashKVRequest{}))
		},
		"a request to recover": func(ctx context.Context) error {
			// The request names no member, so the handler refuses it.
			_, err := r.holder.admin(m).Post(ctx, "/v1/recover", map[string]int{"bump_revision": 1})
			if e, ok := errors.AsType[*admin.Error](err); ok && e.Code == admin.CodeRefused {
				return nil
			}
			return err
		},
	}
	if r.change == newPassword {
		delete(requests, "a hash") // as in etcd, a signed login token keeps the role root until it expires
	}
	for what, send := range requests {
		if within(ctx, 4*time.Second, send) == nil {
			served = append(served, what)
		}
	}
	return served
}

// entryWatch records which members have synced an entry to their logs.
type entryWatch struct {
	entry  []byte
	synced sync.Map // the keys are the names of members
}

func (w *entryWatch) stored(name string, written []byte) {
	if w != nil && bytes.Contains(written, w.entry) {
		w.synced.Store(name, true)
	}
}

// crashAfterChangeOfAccess checks that no member serves a right that has ended, if it has the entry that ends it.
// Whether it has heard of the commit doesn't matter. A member that has not synced the entry can't know.
func crashAfterChangeOfAccess(e *episode, d dice) bool {
	kind, how, absent := d.IntN(4), drawEnding(d), pick(d, append(e.all(), nil, nil)...)
	delay := pick(d, 0, d.between(0, 50*time.Millisecond), d.between(0, 2*time.Second))
	ctx, cancel := context.WithTimeout(e.ctx, 30*time.Second)
	defer cancel()
	r, err := e.grantRight(ctx, kind)
	if r == nil || err != nil {
		return false
	}
	defer r.holder.close()
	if len(r.use(ctx, e.leader())) == 0 { // it also logs in
		return false
	}
	watch := &entryWatch{entry: r.entry}
	e.watchedEntry.Store(watch)
	defer e.watchedEntry.Store(nil)
	if absent != nil && absent != e.leader() && e.voters >= 3 {
		e.say("%s is cut off", absent.Name)
		defer e.cutOff(absent, e.others(absent), true, true)()
	}
	if err := r.end(ctx); err != nil {
		return false
	}
	e.sleep(delay)
	e.say("all members crash %v after `%s`", delay, r.change)
	releases := map[*member]func(){}
	for _, m := range e.everyone() {
		releases[m] = m.hold()
		e.end(m, how)
	}
	defer func() { e.restartAll(d, slices.Collect(maps.Values(releases))) }()
	checked := 0
	for _, m := range e.all() {
		_, knows := watch.synced.Load(m.Name)
		e.say("%s is started alone; it has synced the change: %v", m.Name, knows)
		releases[m]()
		e.sleep(3 * time.Second)
		if served := r.use(e.ctx, m); knows && len(served) > 0 {
			e.fail("after `%s`, %s has served %q", r.change, m.Name, served)
		} else if knows {
			checked++
		} else if len(served) > 0 {
			e.reach(missedChange)
		}
		releases[m] = m.hold()
		m.Kill()
	}
	if checked == 0 {
		e.fail("`%s` was acknowledged, but no member has synced its entry", r.change)
	}
	return true
}
