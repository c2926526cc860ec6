package kv

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/statemachine"
)

// tokenMap is a simple implementation of Tokens.
type tokenMap map[string]string

func (b tokenMap) Grant(token, user string) { b[token] = user }
func (b tokenMap) ForgetAll()               { clear(b) }
func (b tokenMap) Forget(user string) {
	for t, u := range b {
		if u == user {
			delete(b, t)
		}
	}
}

// doAs executes a request for a caller. For the zero Caller it sends a command
// without a caller.
func (d *driver) doAs(c Caller, req proto.Message) Reply {
	d.Helper()
	cmd, err := Encode(req)
	if err != nil {
		cmd = encode(d, req)
	}
	if c != (Caller{}) {
		cmd = EncodeAs(c, cmd)
	}
	d.index++
	res, err := d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: cmd, Wanted: true}})
	must(d, err)
	return res[0].(Reply)
}

// callerNamed returns the user with this name, authenticated at the current
// revision.
func (d *driver) callerNamed(name string) Caller {
	return Caller{Name: name, Revision: d.Auth().Revision()}
}

func grant(role, key, end string, kind authpb.Permission_Type) *pb.AuthRoleGrantPermissionRequest {
	p := &authpb.Permission{Key: []byte(key), PermType: kind}
	if end != "" {
		p.RangeEnd = []byte(end)
	}
	return &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: p}
}

// newAuthDriver returns a store with authentication enabled. The user ann may read
// and write [a,c) and read d; the user bob has no permissions.
func newAuthDriver(t testing.TB) (*driver, tokenMap) {
	t.Helper()
	d, tokens := newDriver(t), tokenMap{}
	d.opt.Tokens = tokens
	for _, r := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthUserAddRequest{Name: "ann", HashedPassword: "eA=="},
		&pb.AuthUserAddRequest{Name: "bob", HashedPassword: "eA=="},
		&pb.AuthRoleAddRequest{Name: "ab"},
		grant("ab", "a", "b", authpb.READWRITE),
		grant("ab", "b", "c", authpb.READWRITE),
		grant("ab", "d", "", authpb.READ),
		&pb.AuthUserGrantRoleRequest{User: "ann", Role: "ab"},
		&pb.AuthEnableRequest{},
	} {
		if got := d.doAs(Caller{}, r); got.Err != nil {
			t.Fatalf("%v: %v", r, got.Err)
		}
	}
	return d, tokens
}

// TestAuthRules checks that every request returns the same result as in etcd, and
// increases the revision in the same cases.
func TestAuthRules(t *testing.T) {
	d := newDriver(t)
	root := &pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="}
	steps := []struct {
		req  proto.Message
		want error
		rev  uint64
	}{
		{&pb.AuthEnableRequest{}, rpctypes.ErrGRPCRootUserNotExist, 1},
		{&pb.AuthDisableRequest{}, nil, 1},
		{&pb.InternalAuthenticateRequest{Name: "root"}, ErrAuthNotEnabled, 1},
		{&pb.AuthUserAddRequest{}, ErrUserEmpty, 1},
		{&pb.AuthUserAddRequest{Name: "x", HashedPassword: "%"}, ErrNoPasswordUser, 1},
		{root, nil, 2},
		{root, ErrUserAlreadyExist, 2},
		{&pb.AuthEnableRequest{}, rpctypes.ErrGRPCRootRoleNotExist, 2},
		{&pb.AuthUserGrantRoleRequest{User: "x", Role: "root"}, ErrUserNotFound, 2},
		{&pb.AuthUserGrantRoleRequest{User: "root", Role: "x"}, ErrRoleNotFound, 2},
		{&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, nil, 3},
		{&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, nil, 3},
		{&pb.AuthRoleDeleteRequest{Role: "root"}, ErrRoleNotFound, 3},
		{&pb.AuthRoleAddRequest{}, rpctypes.ErrGRPCRoleEmpty, 3},
		{&pb.AuthRoleAddRequest{Name: "r"}, nil, 4},
		{&pb.AuthRoleAddRequest{Name: "r"}, rpctypes.ErrGRPCRoleAlreadyExist, 4},
		{&pb.AuthRoleGrantPermissionRequest{Name: "r"}, rpctypes.ErrGRPCPermissionNotGiven, 4},
		{grant("r", "", "", authpb.READ), ErrInvalidAuthMgmt, 4},
		{grant("r", "b", "a", authpb.READ), ErrInvalidAuthMgmt, 4},
		{grant("x", "a", "b", authpb.READ), ErrRoleNotFound, 4},
		{grant("r", "a", "", authpb.READ), nil, 5},
		{grant("r", "a", "b", authpb.READ), nil, 6},
		{grant("r", "a", "b", authpb.WRITE), nil, 7}, // replaces the previous permission
		{grant("r", "a", "\x00", authpb.READWRITE), nil, 8},
		{&pb.AuthRoleRevokePermissionRequest{Role: "x", Key: []byte("a")}, ErrRoleNotFound, 8},
		{&pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("b")}, rpctypes.ErrGRPCPermissionNotGranted, 8},
		{&pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("a")}, nil, 9},
		{&pb.AuthUserAddRequest{Name: "n", Options: &authpb.UserAddOptions{NoPassword: true}}, nil, 10},
		{&pb.AuthUserGrantRoleRequest{User: "n", Role: "r"}, nil, 11},
		{&pb.AuthUserRevokeRoleRequest{Name: "n", Role: "root"}, rpctypes.ErrGRPCRoleNotGranted, 11},
		{&pb.AuthUserRevokeRoleRequest{Name: "x", Role: "r"}, ErrUserNotFound, 11},
		{&pb.AuthUserChangePasswordRequest{Name: "x"}, ErrUserNotFound, 11},
		{&pb.AuthUserChangePasswordRequest{Name: "n", HashedPassword: "%"}, nil, 12},
		{&pb.AuthUserChangePasswordRequest{Name: "root", HashedPassword: "%"}, ErrNoPasswordUser, 12},
		{&pb.AuthEnableRequest{}, nil, 12},
		{&pb.AuthEnableRequest{}, nil, 12},
		{&pb.AuthUserDeleteRequest{Name: "root"}, ErrInvalidAuthMgmt, 12},
		{&pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}, ErrInvalidAuthMgmt, 12},
		{&pb.AuthRoleDeleteRequest{Role: "root"}, ErrInvalidAuthMgmt, 12},
		{&pb.InternalAuthenticateRequest{Name: "n"}, ErrAuthFailed, 12},
		{&pb.InternalAuthenticateRequest{Name: "x"}, ErrAuthFailed, 12},
		{&pb.AuthRoleDeleteRequest{Role: "r"}, nil, 13},
		{&pb.AuthUserDeleteRequest{Name: "n"}, nil, 14},
		{&pb.AuthUserDeleteRequest{Name: "n"}, ErrUserNotFound, 14},
		{&pb.AuthDisableRequest{}, nil, 15},
		{&pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}, nil, 16},
		{&pb.AuthUserDeleteRequest{Name: "root"}, nil, 17},
	}
	for _, s := range steps {
		got := d.doAs(d.callerNamed("root"), s.req)
		if !errors.Is(got.Err, s.want) || d.Auth().Revision() != s.rev {
			t.Fatalf("%T{%v}: %v at revision %d, want %v at revision %d", s.req, s.req, got.Err, d.Auth().Revision(), s.want, s.rev)
		}
		if r, ok := d.Auth().Role("r"); ok && s.rev == 9 && s.want == nil {
			if want := `a-b WRITE, a-"\x00" READWRITE`; showRole(r) != want {
				t.Errorf("the role is %s, want %s", showRole(r), want)
			}
		}
		if u, ok := d.Auth().User("n"); ok && s.rev == 13 && len(u.GetRoles()) > 0 {
			t.Errorf("a user still has the deleted role: %v", u.GetRoles())
		}
	}
}

func showRole(r *authpb.Role) string {
	var out []string
	for _, p := range r.GetKeyPermission() {
		end := string(p.GetRangeEnd())
		if end == "\x00" {
			end = fmt.Sprintf("%q", end)
		}
		out = append(out, fmt.Sprintf("%s-%s %v", p.GetKey(), end, p.GetPermType()))
	}
	return strings.Join(out, ", ")
}

// TestPermissionsAreCheckedOnApply checks that permissions are checked when a
// command is applied, for all of its parts.
func TestPermissionsAreCheckedOnApply(t *testing.T) {
	d, _ := newAuthDriver(t)
	for _, k := range []string{"a1", "d", "x"} {
		if r := d.doAs(d.callerNamed("root"), &pb.PutRequest{Key: []byte(k)}); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	// ann may write the key attached to lease 7, but not the one attached to lease
	// 8.
	for id, key := range map[int64]string{7: "a1", 8: "x"} {
		must(t, d.doAs(Caller{}, &pb.LeaseGrantRequest{ID: id, TTL: 60}).Err)
		must(t, d.doAs(d.callerNamed("root"), &pb.PutRequest{Key: []byte(key), Lease: id}).Err)
	}

	put := func(k string) *pb.PutRequest { return &pb.PutRequest{Key: []byte(k)} }
	del := func(k, end string) *pb.DeleteRangeRequest {
		return &pb.DeleteRangeRequest{Key: []byte(k), RangeEnd: []byte(end)}
	}
	opGet := func(k string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(k)}}}
	}
	opPut := func(r *pb.PutRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
	}
	opDel := func(r *pb.DeleteRangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
	}
	opTxn := func(r *pb.TxnRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
	}
	then := func(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: ops} }
	must(t, d.doAs(d.callerNamed("root"), grant("ab", "w", "", authpb.WRITE)).Err)

	for _, c := range []struct {
		what string
		who  Caller
		req  proto.Message
		want error
	}{
		{"no user", Caller{}, put("a1"), ErrUserEmpty},
		{"revision without a name", d.callerNamed(""), put("a1"), ErrPermissionDenied},
		{"name without a revision", Caller{Name: "ann"}, put("a1"), ErrUserEmpty},
		{"unknown user", d.callerNamed("eve"), put("a1"), ErrPermissionDenied},
		{"outdated revision", Caller{Name: "ann", Revision: d.Auth().Revision() - 1}, put("a1"), ErrAuthOldRevision},
		{"root with an outdated revision", Caller{Name: "root", Revision: d.Auth().Revision() - 1}, put("a1"), ErrAuthOldRevision},
		{"root", d.callerNamed("root"), put("z"), nil},
		{"write", d.callerNamed("ann"), put("a1"), nil},
		{"put with read permission only", d.callerNamed("ann"), put("d"), ErrPermissionDenied},
		{"put with prev_kv", d.callerNamed("ann"), &pb.PutRequest{Key: []byte("a1"), PrevKv: true}, nil},
		{
			"put with prev_kv and write permission only", d.callerNamed("ann"),
			&pb.PutRequest{Key: []byte("w"), PrevKv: true}, ErrPermissionDenied,
		},
		{"put with a lease of permitted keys", d.callerNamed("ann"), &pb.PutRequest{Key: []byte("a2"), Lease: 7}, nil},
		{"put with a lease of other keys", d.callerNamed("ann"), &pb.PutRequest{Key: []byte("a2"), Lease: 8}, ErrPermissionDenied},
		{"put by root with a lease of other keys", d.callerNamed("root"), &pb.PutRequest{Key: []byte("x2"), Lease: 8}, nil},
		{"revoke a lease of other keys", d.callerNamed("ann"), &pb.LeaseRevokeRequest{ID: 8}, ErrPermissionDenied},
		{"revoke a lease without a user", Caller{}, &pb.LeaseRevokeRequest{ID: 7}, ErrUserEmpty},
		{"revoke a lease of permitted keys", d.callerNamed("ann"), &pb.LeaseRevokeRequest{ID: 7}, nil},
		{"delete a range covered by two permissions", d.callerNamed("ann"), del("a", "c"), nil},
		{"delete a range that is not covered completely", d.callerNamed("ann"), del("a", "cc"), ErrPermissionDenied},
		{
			"delete with prev_kv and write permission only", d.callerNamed("ann"),
			&pb.DeleteRangeRequest{Key: []byte("w"), PrevKv: true}, ErrPermissionDenied,
		},
		{"compare", d.callerNamed("ann"), &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("x")}}}, ErrPermissionDenied},
		{"range in a txn", d.callerNamed("ann"), then(opPut(put("a")), opGet("x")), ErrPermissionDenied},
		{"put in a txn", d.callerNamed("ann"), then(opPut(put("x"))), ErrPermissionDenied},
		{"delete in a txn", d.callerNamed("ann"), then(opDel(del("a", "e"))), ErrPermissionDenied},
		{
			"put in the branch that is not executed", d.callerNamed("ann"),
			&pb.TxnRequest{Failure: []*pb.RequestOp{opPut(put("x"))}}, ErrPermissionDenied,
		},
		{"nested", d.callerNamed("ann"), then(opTxn(then(opPut(put("x"))))), ErrPermissionDenied},
		{"transaction with all permissions", d.callerNamed("ann"), then(opPut(put("a")), opGet("d"), opDel(del("b", "c"))), nil},
		{"add a user", d.callerNamed("ann"), &pb.AuthUserAddRequest{Name: "eve"}, ErrPermissionDenied},
		{"disable authentication without a user", Caller{}, &pb.AuthDisableRequest{}, ErrUserEmpty},
		{"disable authentication as an unknown user", d.callerNamed("eve"), &pb.AuthDisableRequest{}, ErrUserNotFound},
		{"add a role with an outdated revision", Caller{Name: "root", Revision: 1}, &pb.AuthRoleAddRequest{Name: "new"}, nil},
	} {
		if got := d.doAs(c.who, c.req); !errors.Is(got.Err, c.want) {
			t.Errorf("%s: %v, want %v", c.what, got.Err, c.want)
		}
	}

	// This put was proposed before a permission was revoked, and is applied
	// afterwards.
	ann := d.callerNamed("ann")
	must(t, d.doAs(d.callerNamed("root"), &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "ab"}).Err)
	if got := d.doAs(ann, put("a1")); !errors.Is(got.Err, ErrAuthOldRevision) {
		t.Errorf("a put proposed before a permission was revoked: %v", got.Err)
	}
	if got := d.doAs(d.callerNamed("ann"), put("a1")); !errors.Is(got.Err, ErrPermissionDenied) {
		t.Errorf("a put proposed afterwards: %v", got.Err)
	}
}

// TestEveryCommandHasPermissionRule checks that all kinds of commands are refused
// to anonymous callers, except those that the proposing member checks.
func TestEveryCommandHasPermissionRule(t *testing.T) {
	d, _ := newAuthDriver(t)
	revoke, err := Encode(&pb.LeaseRevokeRequest{ID: 9})
	must(t, err)
	a := d.applier()
	defer func() { must(t, a.finish()) }()
	a.moveAttachment([]byte("a"), 0, 9)
	auth, err := Encode(&pb.AuthDisableRequest{})
	must(t, err)
	free := []byte{opCompaction, opLeaseGrant, opLeaseCheckpoint, opAlarm}
	check := func(cmd []byte) error {
		c, err := decodeCommand(statemachine.Entry{Command: cmd}, nil)
		must(t, err)
		return a.checkPermission(&c)
	}
	for op, cmd := range map[byte][]byte{
		opPut: nil, opDeleteRange: nil, opTxn: encode(t, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a")}}}),
		opCompaction: nil, opLeaseGrant: nil, opLeaseRevoke: revoke, opAlarm: nil, opAuth: auth,
		opLeaseCheckpoint: append([]byte{opLeaseCheckpoint}, make([]byte, 16)...),
	} {
		if cmd == nil {
			cmd = []byte{op}
		}
		if err := check(cmd); (err == nil) != slices.Contains(free, op) {
			t.Errorf("command %d: %v", op, err)
		}
	}
	for kind := 1; kind < len(authRequestTypes); kind++ {
		if check([]byte{opAuth, byte(kind)}) == nil {
			t.Errorf("a request of kind %d that changes users or roles is allowed", kind)
		}
	}
	expiry, err := EncodeLeaseExpiry(3, 9)
	must(t, err)
	if err := check(expiry); err != nil {
		t.Errorf("lease expiry by the leader: %v", err)
	}
	for _, unknown := range [][]byte{{200}, {0}, {opAuth, 200}, {opAuth, 0}} {
		if _, err := decodeCommand(statemachine.Entry{Command: unknown}, nil); err == nil || refuses(err) {
			t.Errorf("unknown command %v: %v", unknown, err)
		}
	}
}

func TestCallerFormat(t *testing.T) {
	cmd := encode(t, &pb.PutRequest{Key: []byte("k")})
	for _, c := range []Caller{{}, {Name: "ann", Revision: 1}, {Name: strings.Repeat("n", 300), Revision: 1 << 60}} {
		got, inner, ok := splitCaller(EncodeAs(c, cmd))
		if !ok || got != c || string(inner) != string(cmd) {
			t.Errorf("%v was decoded as %v, %q, %v", c, got, inner, ok)
		}
	}
	for _, bad := range []string{
		"", "\x05abc", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff", "\x01a",
		"\x01a\x01", string(EncodeAs(Caller{}, EncodeAs(Caller{}, cmd))[1:]),
	} {
		if _, _, ok := splitCaller(append([]byte{opAs}, bad...)); ok {
			t.Errorf("%q was accepted as a command with a caller", bad)
		}
	}
}

// TestTokens checks that a token is issued only for the current password, and is
// invalid once the password changes.
func TestTokens(t *testing.T) {
	d, tokens := newAuthDriver(t)
	ask := func(c Caller) Reply {
		return d.doAs(c, &pb.InternalAuthenticateRequest{Name: "ann", SimpleToken: "random"})
	}
	give := func() string {
		t.Helper()
		got := ask(d.callerNamed("ann"))
		must(t, got.Err)
		token := got.Response.(*pb.AuthenticateResponse).GetToken()
		if want := fmt.Sprintf("random.%d", d.index); token != want || tokens[token] != "ann" {
			t.Fatalf("token %q, all tokens %v; want %q for ann", token, tokens, want)
		}
		return token
	}
	give()
	if got := ask(Caller{Name: "ann", Revision: d.Auth().Revision() - 1}); !errors.Is(got.Err, ErrAuthOldRevision) {
		t.Errorf("authentication with an outdated password: %v", got.Err)
	}
	for _, change := range []proto.Message{
		&pb.AuthUserChangePasswordRequest{Name: "ann", HashedPassword: "eQ=="},
		&pb.AuthUserDeleteRequest{Name: "ann"},
	} {
		give()
		tokens["bobs"] = "bob"
		must(t, d.doAs(d.callerNamed("root"), change).Err)
		if len(tokens) != 1 || tokens["bobs"] == "" {
			t.Errorf("tokens after %T: %v, want only bob's", change, tokens)
		}
	}
	must(t, d.doAs(d.callerNamed("root"), &pb.AuthDisableRequest{}).Err)
	if len(tokens) > 0 {
		t.Errorf("tokens while authentication is disabled: %v", tokens)
	}
}

// A server receives requests while its node installs a snapshot. To those requests, the cluster must not appear to
// have no users.
func TestAuthStaysEnabledDuringRestore(t *testing.T) {
	var restoring atomic.Pointer[Store]
	var checks atomic.Int64
	d := openOn(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if s := restoring.Load(); s != nil {
			checks.Add(1)
			if !s.Auth().Enabled() || !s.AuthOutlook(math.MaxUint64).Common.Enabled() {
				t.Errorf("authentication is disabled at an operation on %s", op.Path)
			}
		}
		return nil
	})))
	for _, r := range enableAuthRequests {
		must(t, d.doAs(Caller{}, r).Err)
	}
	must(t, d.opt.FS.MkdirAll("snapshot", 0o755))
	must(t, d.Checkpoint("snapshot"))
	restoring.Store(d.Store)
	must(t, d.Restore("snapshot", d.index))
	if checks.Load() == 0 {
		t.Error("Restore has not used the disk")
	}
	must(t, d.Close())
}

// TestAuthSurvivesRestartAndRestore checks that users and roles are read again
// after a restart, and are part of snapshots.
func TestAuthSurvivesRestartAndRestore(t *testing.T) {
	disk := vfs.NewMem()
	for _, dir := range []string{"one", "two", "image"} {
		must(t, disk.MkdirAll(dir, 0o755))
	}
	one := &driver{TB: t, Store: New(smallOptions(disk))}
	_, err := one.Open("one")
	must(t, err)
	for _, r := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthRoleAddRequest{Name: "r"},
		grant("r", "k", "", authpb.READ),
		&pb.AuthUserAddRequest{Name: "ann"},
		&pb.AuthUserGrantRoleRequest{User: "ann", Role: "r"},
		&pb.AuthEnableRequest{},
	} {
		must(t, one.doAs(Caller{}, r).Err)
	}
	check := func(what string, a *Auth) {
		t.Helper()
		if !a.Enabled() || a.Revision() != 7 || !slices.Equal(a.Users(), []string{"ann", "root"}) ||
			!slices.Equal(a.Roles(), []string{"r"}) {
			t.Errorf("%s: enabled %v at %d, users %v, roles %v", what, a.Enabled(), a.Revision(), a.Users(), a.Roles())
		}
		if err := a.MayRead(Caller{Name: "ann", Revision: 7}, []byte("k"), nil); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if err := a.MayWrite(Caller{Name: "ann", Revision: 7}, []byte("k"), nil); !errors.Is(err, ErrPermissionDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
	check("as applied", one.Auth())
	must(t, one.Checkpoint("image"))
	must(t, one.Close())
	check("after Close", one.Auth())

	again := New(smallOptions(disk))
	_, err = again.Open("one")
	must(t, err)
	check("after a restart", again.Auth())
	must(t, again.Close())

	other := New(smallOptions(disk))
	tokens := tokenMap{"old": "ann"}
	other.opt.Tokens = tokens
	_, err = other.Open("two")
	must(t, err)
	tokens["old"] = "ann"
	must(t, other.Restore("image", one.index))
	check("from a snapshot", other.Auth())
	if len(tokens) > 0 {
		t.Error("tokens are still valid after a restore, but their users may not exist any more")
	}
	must(t, other.Close())
}

// TestAlarmsAreCheckedBeforePermissions checks that a request that an alarm forbids
// returns the error of the alarm, even if the caller lacks the permission.
func TestAlarmsAreCheckedBeforePermissions(t *testing.T) {
	d, _ := newAuthDriver(t)
	d.doAs(d.callerNamed("root"), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
	for _, c := range []struct {
		req  proto.Message
		want error
	}{
		{&pb.PutRequest{Key: []byte("x")}, ErrNoSpace},
		{&pb.TxnRequest{Failure: []*pb.RequestOp{putOp("x", "1")}}, ErrNoSpace},
		{&pb.DeleteRangeRequest{Key: []byte("x")}, ErrPermissionDenied},
		{&pb.AuthUserAddRequest{Name: "eve"}, ErrPermissionDenied},
	} {
		if got := d.doAs(d.callerNamed("bob"), c.req); !errors.Is(got.Err, c.want) {
			t.Errorf("%v: %v, want %v", c.req, got.Err, c.want)
		}
	}
}

// observedTokens calls look whenever a token is issued, while commands are being
// applied.
type observedTokens struct {
	tokenMap
	look func()
}

func (w observedTokens) Grant(token, user string) { w.look(); w.tokenMap.Grant(token, user) }

// TestAuthIsPublishedWithKeys checks that readers don't see new permissions before
// they see the keys of the same Apply call.
func TestAuthIsPublishedWithKeys(t *testing.T) {
	d, tokens := newAuthDriver(t)
	looked := false
	d.opt.Tokens = observedTokens{tokens, func() {
		looked = true
		if d.Auth().HasRole("bob", "ab") || d.get(all()).Count != 0 {
			t.Error("changes are visible before they are committed")
		}
	}}
	root := d.callerNamed("root")
	var entries []statemachine.Entry
	for i, req := range []proto.Message{
		&pb.PutRequest{Key: []byte("a")},
		&pb.AuthUserGrantRoleRequest{User: "bob", Role: "ab"},
		&pb.InternalAuthenticateRequest{Name: "bob", SimpleToken: "t"},
	} {
		cmd, err := Encode(req)
		if err != nil {
			cmd = encode(t, req)
		}
		d.index++
		entries = append(entries, statemachine.Entry{
			Index: d.index, Command: EncodeAs(Caller{Name: root.Name, Revision: root.Revision + uint64(i/2)}, cmd),
		})
	}
	_, err := d.Apply(d.index, entries)
	must(t, err)
	if !looked || !d.Auth().HasRole("bob", "ab") || d.get(all()).Count != 1 {
		t.Errorf("look called: %v; users after the call: %v; %d keys", looked, d.Auth().Users(), d.get(all()).Count)
	}
}

// BenchmarkAuthenticate issues tokens in a store with many users.
func BenchmarkAuthenticate(b *testing.B) {
	d, _ := newAuthDriver(b)
	for i := range 5000 {
		d.doAs(d.callerNamed("root"), &pb.AuthUserAddRequest{Name: fmt.Sprint(i), HashedPassword: "eA=="})
	}
	who := d.callerNamed("ann")
	for b.Loop() {
		d.doAs(who, &pb.InternalAuthenticateRequest{Name: "ann", SimpleToken: "t"})
	}
}
