package server

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/pki"
)

// auditSecret is each password and value in these tests.
const auditSecret = "SECRET"

// audited is a server with an audit log.
type audited struct {
	*Server
	t    testing.TB
	file string
	seen int // records that were checked
}

func newAudited(t testing.TB, change func(*Config)) *audited {
	a := &audited{t: t, file: filepath.Join(t.TempDir(), "audit.log")}
	a.Server, _ = single(t, func(c *Config) {
		c.Audit.File = a.file
		change(c)
	})
	a.want(`action:AuditStarted`)
	return a
}

func withRoot(c *Config) { c.Auth.RootPassword = auditSecret }

// auditNoise matches the fields that differ between runs, and the quotes.
var auditNoise = regexp.MustCompile(
	`^\{"time":"[-\dT:.]{26}Z","node":"n1",|,"(addr":"127\.0\.0\.1:\d+"|revision":\d+|cert_serial":"[\dA-F]+")|"|\}\n$`)

// want waits for the next records, and compares them. A * in a pattern stands for any text.
func (a *audited) want(patterns ...string) {
	a.t.Helper()
	var lines []string
	eventually.True(a.t, fmt.Sprintf("the audit log has %q", patterns), func() bool {
		b, _ := os.ReadFile(a.file)
		lines = strings.SplitAfter(string(b), "\n")
		return len(lines) > a.seen+len(patterns)
	})
	for _, pattern := range patterns {
		line := lines[a.seen]
		a.seen++
		got := auditNoise.ReplaceAllString(line, "")
		if !regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$").MatchString(got) {
			a.t.Errorf("record %d:\n%s, want\n%s", a.seen, got, pattern)
		}
		if strings.Contains(line, auditSecret) || strings.Contains(line, b64(auditSecret)) ||
			strings.Contains(line, `"via"`) && !strings.Contains(line, `"addr":"127.0.0.1:`) {
			a.t.Errorf("record %d has a secret, or lacks the client's address: %s", a.seen, line)
		}
	}
}

// stop checks that no further request was recorded.
func (a *audited) stop() {
	a.t.Helper()
	a.Stop(patient(a.t))
	a.want(`action:AuditStopped`)
}

func (a *audited) dial() *grpc.ClientConn { return dialGRPC(a.t, a.ClientAddr()) }

// login returns a token of user, and a context that has it.
func (a *audited) login(conn *grpc.ClientConn, user string) (context.Context, string) {
	a.t.Helper()
	resp, err := pb.NewAuthClient(conn).Authenticate(patient(a.t), &pb.AuthenticateRequest{Name: user, Password: auditSecret})
	if err != nil {
		a.t.Fatal(err)
	}
	a.want(`action:Authenticate,result:ok,via:grpc,user:` + user + `,target_user:` + user)
	return metadata.AppendToOutgoingContext(patient(a.t), "token", resp.Token), resp.Token
}

func b64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func TestAuditOfKeys(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		a := newAudited(t, func(*Config) {})
		c, ctx := clientv3.NewKVFromKVClient(pb.NewKVClient(a.dial()), nil), patient(t)
		const ok = `,result:ok,via:grpc,`

		c.Put(ctx, "a\n", strings.Repeat(auditSecret, 20_000)) // responses with this value are large
		c.Put(ctx, "\xff", auditSecret)
		c.Get(ctx, "a", clientv3.WithPrefix())
		c.Get(ctx, "a", clientv3.WithRev(9))
		a.want(`action:Put`+ok+`key:a\u000a`, `action:Put`+ok+`key_base64:/w==`, `action:Range`+ok+`count:1,key:a,range_end:b`,
			`action:Range,result:failed,via:grpc,error:*future revision,at_revision:9,key:a`)

		exists := func(key string) []clientv3.Cmp {
			return []clientv3.Cmp{clientv3.Compare(clientv3.Value(key), "!=", auditSecret)}
		}
		set := func(key string) clientv3.Op { return clientv3.OpPut(key, auditSecret) }
		nested := clientv3.OpTxn(exists("a\n"), []clientv3.Op{set("ran")}, []clientv3.Op{set("skipped")})
		c.Txn(ctx).If(exists("x")...).Then(set("skipped")).Else(clientv3.OpGet("a\n"), nested, clientv3.OpDelete("\xff")).Commit()
		a.want(`action:Txn` + ok + `succeeded:false,ops:[{action:Compare,key:x},{action:Range,branch:failure,count:1,key:a\u000a},` +
			`{action:Txn,branch:failure,succeeded:true},{action:Compare,depth:1,key:a\u000a},{action:Put,branch:success,depth:1,key:ran},` +
			`{action:DeleteRange,branch:failure,count:1,key_base64:/w==}]`)

		stream, _ := pb.NewKVClient(a.dial()).RangeStream(ctx, &pb.RangeRequest{Key: []byte("ran")})
		stream.Recv()
		a.want(`action:RangeStream` + ok + `key:ran`)
		snapshot, err := pb.NewMaintenanceClient(a.dial()).Snapshot(ctx, &pb.SnapshotRequest{})
		for err == nil {
			_, err = snapshot.Recv()
		}
		a.want(`action:Snapshot,result:started,via:grpc`, `action:Snapshot,result:ok,via:grpc`)
		a.stop()
	})
}

func TestAuditOfUsersAndRefusals(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		a := newAudited(t, func(c *Config) { withRoot(c); c.Audit.NoReads = true })
		conn := a.dial()
		auth, keys, leases := pb.NewAuthClient(conn), pb.NewKVClient(conn), pb.NewLeaseClient(conn)
		const byRoot, denied = `,result:ok,via:grpc,user:root,`, `,result:denied,via:grpc,user:ann,error:etcdserver: permission denied`
		k := []byte("k")

		auth.Authenticate(patient(t), &pb.AuthenticateRequest{Name: "eve", Password: auditSecret})
		keys.Put(patient(t), &pb.PutRequest{Key: k})
		keys.Put(metadata.AppendToOutgoingContext(patient(t), "token", auditSecret), &pb.PutRequest{Key: k})
		a.want(`action:Authenticate,result:unauthenticated,via:grpc,error:*,target_user:eve`,
			`action:Put,result:unauthenticated,via:grpc,error:*,key:k`, `action:Put,result:unauthenticated,via:grpc,error:*token,key:k`)

		root, _ := a.login(conn, "root")
		auth.UserAdd(root, &pb.AuthUserAddRequest{Name: "ann", Password: auditSecret})
		leases.LeaseGrant(root, &pb.LeaseGrantRequest{ID: 0xab, TTL: 600})
		keys.Put(root, &pb.PutRequest{Key: k, Lease: 0xab})
		a.want(`action:UserAdd`+byRoot+`target_user:ann`, `action:LeaseGrant`+byRoot+`lease:00000000000000ab,ttl:600`,
			`action:Put`+byRoot+`lease:00000000000000ab,key:k`)

		// Only the refused ones of these requests are recorded.
		ann, _ := a.login(conn, "ann")
		for _, ctx := range []context.Context{root, ann} {
			pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
			keys.Range(ctx, &pb.RangeRequest{Key: k})
			renewals, _ := leases.LeaseKeepAlive(ctx)
			renewals.Send(&pb.LeaseKeepAliveRequest{ID: 0xab})
			renewals.Recv()
		}
		a.want(`action:Range`+denied+`,key:k`, `action:LeaseKeepAlive`+denied+`,lease:00000000000000ab`)

		for _, ctx := range []context.Context{root, ann} {
			watches, _ := pb.NewWatchClient(conn).Watch(ctx)
			for _, key := range []string{"a", "b"} {
				create := &pb.WatchCreateRequest{Key: []byte(key)}
				watches.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
			}
			watches.Recv()
			watches.Recv()
		}
		a.want(`action:Watch`+byRoot+`key:a`, `action:Watch`+byRoot+`key:b`, `action:Watch`+denied+`,key:a`, `action:Watch`+denied+`,key:b`)

		pb.NewClusterClient(conn).MemberAdd(ann, &pb.MemberAddRequest{PeerURLs: []string{"http://u:" + auditSecret + "@127.0.0.1:1"}})
		pb.NewClusterClient(conn).MemberRemove(ann, &pb.MemberRemoveRequest{ID: 5})
		snapshot, _ := pb.NewMaintenanceClient(conn).Snapshot(ann, &pb.SnapshotRequest{})
		snapshot.Recv()
		a.want(`action:MemberAdd,*,peer_urls:http://127.0.0.1:1`, `action:MemberRemove`+denied+`,member:0000000000000005`,
			`action:Snapshot`+denied)

		// The calls that locks and elections make are not recorded.
		locks, elections := v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
		locks.Lock(root, &v3lockpb.LockRequest{Name: []byte("l"), Lease: 0xab})
		locks.Unlock(ann, &v3lockpb.UnlockRequest{Key: []byte("l/ab")})
		elections.Campaign(root, &v3electionpb.CampaignRequest{Name: []byte("e"), Lease: 0xab, Value: []byte(auditSecret)})
		leaders, _ := elections.Observe(ann, &v3electionpb.LeaderRequest{Name: []byte("e")})
		leaders.Recv()
		a.want(`action:Lock`+byRoot+`key:l/ab,lease:00000000000000ab,name:l`, `action:Unlock`+denied+`,key:l/ab`,
			`action:Campaign`+byRoot+`key:e/ab,lease:00000000000000ab,name:e`,
			`action:Observe,result:started,via:grpc,user:ann,name:e`, `action:Observe`+denied+`,name:e`)

		// This request ends the token with which it was sent.
		auth.UserChangePassword(root, &pb.AuthUserChangePasswordRequest{Name: "root", Password: auditSecret})
		a.want(`action:UserChangePassword` + byRoot + `target_user:root`)
		a.stop()
	})
}

func TestAuditOverHTTP(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		a := newAudited(t, withRoot)
		_, token := a.login(a.dial(), "root")
		send := func(path, body string, header ...string) { inJSON(t, a.ClientAddr(), path, body, header...) }
		put := `{"key":"aw==","value":"` + b64(auditSecret) + `"}`

		var forged []string
		for _, v := range []string{"guess", "elsewhere", "call", "json", "elsewhere", "CN=other", "1", "CN=issuer"} {
			forged = append(forged, "muster-origin-bin", v)
		}
		pb.NewKVClient(a.dial()).Put(metadata.AppendToOutgoingContext(patient(t), forged...), &pb.PutRequest{Key: []byte("k")})
		send("/v3/kv/put", put, "Authorization", token, "Grpc-Metadata-Muster-Origin-Bin", b64("guess"))
		send("/v3beta/kv/put", put)
		send("/v3/kv/put", auditSecret)
		send("/v3/kv/put", put, "Origin", "https://example.org")
		a.want(`action:Put,result:unauthenticated,via:grpc,error:*`, `action:Put,result:ok,via:json,user:root,key:k`,
			`action:Put,result:unauthenticated,via:json,error:*,key:k`, `action:POST /v3/kv/put,result:failed,via:json,error:Bad Request`,
			`action:POST /v3/kv/put,result:denied,via:json,error:Forbidden`)

		socket := opened(t, "ws://"+a.ClientAddr()+"/v3/watch", "Sec-WebSocket-Protocol", "Bearer,"+token)
		socket.say(`{"create_request":{"key":"aw=="}}`)
		a.want(`action:Watch,result:ok,via:websocket,user:root,key:k`)
		socket.CloseNow()

		send("/console/api/sign-in", `{"name":"root","password":"`+auditSecret+`"}`)
		send("/console/api/write", `{"key":"Yw==","value":"`+b64(auditSecret)+`"}`, "Authorization", token)
		send("/console/api/list", `{"prefix":"Yw=="}`, "Authorization", token)
		send("/console/api/history", `{"key":"Yw=="}`, "Authorization", token)
		send("/console/api/locks", `{"prefix":"bA=="}`, "Authorization", token)
		send("/console/api/leases", `{}`, "Authorization", token)
		send("/console/api/get", `{"key":"Yw=="}`)
		a.want(`action:Authenticate,result:ok,via:console,user:root,target_user:root`,
			`action:Txn,result:ok,via:console,user:root,succeeded:true,ops:[*{action:Put,branch:success,key:c}]`,
			`action:Range,result:ok,via:console,user:root,key:c,range_end:d`, `action:Range,result:ok,via:console,user:root,key:c`,
			`action:Range,result:ok,via:console,user:root,key:l,range_end:m`, `action:Range,result:ok,via:console,user:root,*`,
			`action:Range,result:unauthenticated,via:console,error:*,key:c`)

		getOver(t, "http://"+a.ClientAddr()+"/v1/status", nil, false)
		send("/v1/policy", `{"settings":{"target-voters":"3"}}`, "Authorization", "Basic "+b64("root:"+auditSecret))
		send("/v1/transfer?to=n2", ``, "Authorization", "Basic "+b64("root:wrong"))
		send("/v1/members/n2/remove", ``, "Authorization", token)
		a.want(`action:POST /v1/policy,result:ok,via:http,user:root,done:*target-voters*`,
			`action:POST /v1/transfer,result:unauthenticated,via:http,error:unauthenticated,target_user:root,query_to:n2`,
			`action:POST /v1/members/n2/remove,result:failed,via:http,user:root,error:no_such_member`)
		a.stop()
	})
}

func TestAuditShowsWhereDataGoes(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		a := newAudited(t, func(c *Config) { c.Audit.NoReads = true })
		send := func(path, body string) { inJSON(t, a.ClientAddr(), path, body) }
		send("/v1/backup", `{"to":"/decoy","TO":"s3://id:`+auditSecret+`@bucket/x","s3_endpoint":"http://127.0.0.1:1","every":"bad"}`)
		send("/v1/migration/finish", `{}`)
		send("/v1/migration", `{"endpoints":["127.0.0.1:1","127.0.0.1:2"],"user":"u","password":"`+auditSecret+`","cacert":"bad"}`)
		getOver(t, "http://"+a.ClientAddr()+"/v1/backup/list", nil, false)
		getOver(t, "http://"+a.ClientAddr()+"/v1/backup/file?name=full/1&offset=7", nil, false)
		a.want(`action:POST /v1/backup,*,target:s3://bucket/x,s3_endpoint:http://127.0.0.1:1`, `action:POST /v1/migration/finish,*`,
			`action:POST /v1/migration,*,source:127.0.0.1:1,127.0.0.1:2,source_user:u`,
			`action:GET /v1/backup/file,*,query_name:full/1,query_offset:7`)
		a.stop()
	})
}

// Whoever guesses passwords must leave a record for each guess, at any path, and most of all for the right one.
func TestAuditOfCredentialsAtEveryPath(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		token := muster.NewToken(0)
		a := newAudited(t, func(c *Config) {
			withRoot(c)
			c.Node.Token, c.Audit.NoReads, c.HTTP.Profiles = token, true, true
			c.HTTPHandlers = map[string]http.Handler{"/own": http.NotFoundHandler()}
		})
		m := tokenMember{a.Server, t, patient(t)}
		client := m.httpClient(m.anonymous())
		for _, path := range []string{"/metrics", "/v1/status", "/debug/pprof/", "/console/api/cluster", "/own", "/unknown"} {
			for credentials, record := range map[string]string{
				"root:" + auditSecret: `result:ok,via:*,user:root`,
				"root:wrong":          `result:unauthenticated,via:*,target_user:root`,
				token + ":":           `result:unauthenticated,via:*,target_user:REDACTED`,
			} {
				req, _ := http.NewRequest(http.MethodGet, a.ClientAddr()+path, nil)
				req.Header.Set("Authorization", "Basic "+b64(credentials))
				resp, err := client.Do(req)
				m.must(nil, err)
				resp.Body.Close()
				a.want(`action:GET ` + path + `,` + record)
			}
		}
		m.expect(http.StatusUnauthorized, client, "POST /v1/trust/tokens/"+token+"/revoke")
		a.want(`action:POST /v1/trust/tokens/REDACTED/revoke,result:unauthenticated,*`)

		ca := testcert.New(t, "other")
		pair := ca.Issue("eve", -time.Hour, time.Hour)
		foreign, own := m.anonymous(), clientConfig(t, ca.File, &pair).Certificates[0]
		foreign.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
		if resp, err := m.httpClient(foreign).Get(a.ClientAddr() + "/health"); err == nil {
			resp.Body.Close()
		}
		a.want(`action:Handshake,result:unauthenticated,via:tls,error:*,target_user:eve`)
		a.stop()
	})
}

func TestAuditNamesTheClientsCertificate(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "ca")
		own, ann := ca.Issue("own", -time.Hour, time.Hour), ca.Issue("ann", -time.Hour, time.Hour)
		a := newAudited(t, func(c *Config) {
			c.TLS = TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File, ClientAuth: true}
		})
		putOver(t, a.ClientAddr(), clientConfig(t, ca.File, &ann), patience)
		post(t, a.ClientAddr(), "/v3/kv/put", `{"key":"aw=="}`, ca, "bob")
		post(t, a.ClientAddr(), "/console/api/write", `{"key":"Yw=="}`, ca, "cy")
		post(t, a.ClientAddr(), "/v1/policy", `{"settings":{"target-voters":"3"}}`, ca, "di")
		a.want(`action:Put,result:ok,via:grpc,cert:CN=ann,*`, `action:Put,result:ok,via:json,cert:CN=bob,cert_authority:CN=ca,key:k`,
			`action:Txn,result:ok,via:console,cert:CN=cy,*`, `action:POST /v1/policy,result:ok,via:http,cert:CN=di,*`)
	})
}

// After a token was stolen, the log must show what was done with it, and who came without credentials.
func TestAuditNamesTheToken(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		token := muster.NewToken(0)
		info, _ := muster.ParseToken(token)
		a := newAudited(t, func(c *Config) { c.Node.Token = token })
		withToken, err := private.TokenTLS(token)
		if err != nil {
			t.Fatal(err)
		}
		for _, cfg := range []*tls.Config{withToken, {InsecureSkipVerify: true}} {
			c := newHTTPClient(t, cfg)
			resp, err := c.Post("https://"+strings.TrimPrefix(a.ClientAddr(), "https://")+"/v3/kv/put", "", strings.NewReader(`{"key":"aw=="}`))
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
		}
		a.want(`action:Put,result:ok,via:json,cert:CN=root,cert_authority:CN=muster administrators `+info.ID+`,key:k`,
			`action:Put,result:unauthenticated,via:json,error:*`)
	})
}

// A client ends the handshake itself when it learns that its token is refused, and a proof gives no permission.
// Both are checks of a credential all the same.
func TestAuditOfRefusedAndProvenTokens(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		token, other := muster.NewToken(0), muster.NewToken(0)
		plain := "http://" + bubble.FreeAddr(t)
		a := newAudited(t, func(c *Config) { c.Node.Token, c.Listen = token, c.Listen+","+plain })
		m := tokenMember{a.Server, t, patient(t)}
		idOf := func(token string) string {
			info, _ := muster.ParseToken(token)
			return info.ID
		}
		connect := func(state string) {
			t.Helper()
			config, _ := private.TokenTLS(other)
			if _, err := dialTLS(t, strings.TrimPrefix(a.ClientAddr(), "https://"), config); err == nil {
				t.Fatal("the handshake has succeeded")
			}
			a.want(`action:Handshake,result:unauthenticated,via:tls,error:the token ` + idOf(other) + ` is ` + state)
		}
		connect("unknown")
		m.must(nil, m.authority.AddToken(m.ctx, other))
		m.must(nil, m.authority.RevokeToken(m.ctx, idOf(other)))
		connect("revoked")

		for token, want := range map[string]string{token: idOf(token), other: "invalid"} {
			req, _ := http.NewRequest(http.MethodPost, plain+"/v1/trust/certificates", strings.NewReader("{}"))
			proof, _ := private.ProveToken(token, []byte("{}"))
			req.Header.Set(adminapi.ProofHeader, proof)
			resp, err := m.httpClient(nil).Do(req)
			m.must(nil, err)
			resp.Body.Close()
			a.want(`action:POST /v1/trust/certificates,*,token_proof:` + want)
		}

		key, _, _ := ed25519.GenerateKey(nil)
		if _, err := m.authority.Issue(m.ctx, key, pki.Terms{User: token, TTL: time.Hour}); err == nil || strings.Contains(err.Error(), token) {
			t.Errorf("a token in the place of a certificate's user: %v", err)
		}
	})
}

// The log has the parameters of the query, so a handler must not take them from the body.
func TestBackupFileIsNamedByTheQueryAlone(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		a := newAudited(t, func(*Config) {})
		const form = "--b\r\nContent-Disposition: form-data; name=\"offset\"\r\n\r\nnot a number\r\n--b--\r\n"
		req, _ := http.NewRequest(http.MethodGet, "http://"+a.ClientAddr()+"/v1/backup/file?name=x", strings.NewReader(form))
		req.Header.Set("Content-Type", "multipart/form-data; boundary=b")
		req.Close = true
		resp, err := newHTTPClient(t, nil).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		a.want(`action:GET /v1/backup/file,result:failed,via:http,error:Conflict,query_name:x`) // backups are off
	})
}

func TestAuditLogMustOpenAtTheStart(t *testing.T) {
	dir := t.TempDir()
	for _, file := range []string{dir, filepath.Join(dir, "missing", "audit.log")} {
		_, err := Start(t.Context(), Config{NoClientPort: true, Audit: Audit{File: file}})
		if !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), "server.Config.Audit.File: open "+file) {
			t.Errorf("%s: %v", file, err)
		}
	}
}

func TestAuditLogInANewDataDirectory(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		a := &audited{t: t}
		a.Server, _ = single(t, func(c *Config) {
			a.file = filepath.Join(c.Node.DataDir, "audit.log")
			c.Audit.File = a.file
		})
		a.want(`action:AuditStarted`)
	})
}

// While the file can't be written, requests are served and their records are counted.
func TestAuditLogRecovers(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		a := newAudited(t, func(*Config) {})
		dir := filepath.Dir(a.file)
		if err := os.Rename(dir, dir+".away"); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if code, body, _ := inJSON(t, a.ClientAddr(), "/v3/kv/put", `{"key":"aw=="}`); code != http.StatusOK {
				t.Fatal(code, body)
			}
		}
		eventually.True(t, "the metrics count the lost records", func() bool {
			_, metrics, err := getOver(t, "http://"+a.ClientAddr()+"/metrics", nil, false)
			return err == nil && strings.Contains(metrics, "\nmuster_audit_records_lost_total 3\n")
		})
		if why := a.Why(); len(why) == 0 || why[len(why)-1].Code != "audit_failing" || strings.Contains(why[len(why)-1].Text, dir) {
			t.Errorf("reasons: %v", why)
		}
		if err := os.Rename(dir+".away", dir); err != nil {
			t.Fatal(err)
		}
		a.want(`action:RecordsLost,count:3,from:*,to:*`)
		a.stop()
	})
}
