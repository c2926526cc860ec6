package comparison

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// A login is the way in which clients identify themselves.
type login int

const (
	anonymous login = iota
	simpleTokens
	jwt
	certificates
)

const (
	rootUser = "root"
	appUser  = "app" // all clients except the administrator
	password = "secret"

	gonePrefix = "gone/" // appUser may read it until [trial.revokeRole]
)

// configureLogins returns the kind of server that accepts the trial's logins.
func (r *trial) configureLogins(kind system.Kind) system.Kind {
	switch r.conditions.login {
	case jwt:
		key := filepath.Join(r.t.TempDir(), "key")
		r.must(os.WriteFile(key, []byte(rand.Text()), 0o600))
		return kind.With("--auth-token=jwt,sign-method=HS256,priv-key=" + key)
	case certificates:
		ca, roots := testcert.New(r.t, "ca"), x509.NewCertPool()
		text, err := os.ReadFile(ca.File)
		r.must(err)
		roots.AppendCertsFromPEM(text)
		r.tls = map[string]*tls.Config{}
		for _, user := range []string{rootUser, appUser} {
			files := ca.Issue(user, -time.Hour, time.Hour)
			pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
			r.must(err)
			r.tls[user] = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots}
		}
		server := ca.Issue(rootUser, -time.Hour, time.Hour)
		return kind.TLS(testproc.TLSFiles{CA: ca.File, Cert: server.Cert, Key: server.Key})
	}
	return kind
}

// hasPasswords reports whether the clients log in with a password.
func (r *trial) hasPasswords() bool {
	return r.conditions.login == simpleTokens || r.conditions.login == jwt
}

// addUsers adds the users and roles. Each role may read and write the prefix that is its name.
func (r *trial) addUsers() {
	for _, user := range []string{rootUser, appUser} {
		r.must(errorOf(r.admin.UserAdd(r.ctx, user, password)))
	}
	r.must(errorOf(r.admin.UserGrantRole(r.ctx, rootUser, "root")))
	for _, role := range []string{"/", "election/", gonePrefix} {
		r.must(errorOf(r.admin.RoleAdd(r.ctx, role)))
		r.must(r.grantPrefix(role, role))
		r.must(errorOf(r.admin.UserGrantRole(r.ctx, appUser, role)))
	}
}

func (r *trial) grantPrefix(role, prefix string) error {
	end := clientv3.GetPrefixRangeEnd(prefix)
	return errorOf(r.admin.RoleGrantPermission(r.ctx, role, prefix, end, clientv3.PermissionType(clientv3.PermReadWrite)))
}

// enableAuth enables authentication, and waits until all members have applied that.
func (r *trial) enableAuth() {
	r.must(errorOf(r.admin.AuthEnable(r.ctx)))
	for _, m := range r.cluster.Members {
		r.must(m.WaitReady())
	}
}

// setSamePassword sets the password that the clients already have, as provisioning tools do at each run.
func (r *trial) setSamePassword() {
	r.must(errorOf(r.admin.UserChangePassword(r.ctx, appUser, password)))
}

// revokeRole takes from the quiet clients the permission for one more watch, which shares a stream with their others.
// That watch is not counted: muster ends it, and etcd doesn't.
func (r *trial) revokeRole() {
	for _, c := range r.quiet.clients {
		c.Watch(r.ctx, gonePrefix, clientv3.WithPrefix())
	}
	r.must(errorOf(r.admin.UserRevokeRole(r.ctx, appUser, gonePrefix)))
}

// changeOtherUsers adds, changes and deletes a user and a role that no client has, while each worker runs one
// short-lived client after another.
func (r *trial) changeOtherUsers() {
	const (
		other = "other"
		each  = 10
	)
	changes := []func() error{
		func() error { return errorOf(r.admin.RoleAdd(r.ctx, other)) },
		func() error { return r.grantPrefix(other, "other/") },
		func() error { return errorOf(r.admin.UserAdd(r.ctx, other, password)) },
		func() error { return errorOf(r.admin.UserGrantRole(r.ctx, other, other)) },
		func() error { return errorOf(r.admin.UserChangePassword(r.ctx, other, "changed")) },
		func() error { return errorOf(r.admin.UserDelete(r.ctx, other)) },
		func() error { return errorOf(r.admin.RoleDelete(r.ctx, other)) },
	}
	var done atomic.Bool
	r.clients.Go(func() {
		defer done.Store(true)
		together(workers, func(i int) {
			for range each {
				r.runShortClient(fmt.Sprint("/short/", i))
			}
		})
	})
	for n := 0; !done.Load() && r.pause(50*time.Millisecond); n++ {
		r.countRequest("admin", changes[n%len(changes)]())
	}
	// On all servers, a request that overlaps a change may be refused, and is then repeated after a new login. Chance
	// decides how often that happens. Each of the sixty clients fails at most once; see [counts.allow].
	r.allow("short-lived: failed requests", workers*each/10)
	// A refused request causes two extra calls: a login and a retry. Allow one more refusal for each client.
	r.allow(extraCalls, 2*workers*each)
}

// runShortClient logs in, and uses a key, a lease and a watch. It stops at the first failure.
func (r *trial) runShortClient(key string) {
	ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
	defer cancel()
	config := r.clientConfig(appUser, r.endpoints)
	config.Context = ctx
	c, err := clientv3.New(config)
	if r.countRequest("short-lived", err); err != nil {
		return
	}
	defer c.Close()
	var lease *clientv3.LeaseGrantResponse
	var put *clientv3.PutResponse
	for _, step := range []func() error{
		func() error { lease, err = c.Grant(ctx, leaseTTL); return err },
		func() error { put, err = c.Put(ctx, key, "value", clientv3.WithLease(lease.ID)); return err },
		func() error { return errorOf(c.Get(ctx, key)) },
		func() error { return errorOf(c.Get(ctx, key, clientv3.WithSerializable())) },
		func() error { return awaitEvent(c.Watch(ctx, key, clientv3.WithRev(put.Header.Revision))) },
		func() error { return errorOf(c.KeepAliveOnce(ctx, lease.ID)) },
		func() error { return errorOf(c.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())) },
		func() error { return errorOf(c.Revoke(ctx, lease.ID)) },
	} {
		err := step()
		if r.countRequest("short-lived", err); err != nil {
			return
		}
	}
}
