package server_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const renewalInterval = 250 * time.Millisecond

// leaseTest is a cluster of three members.
type leaseTest struct {
	*servertest.Cluster
	t    *testing.T
	root context.Context // for the requests of root
	dial func(*servertest.Host) *grpc.ClientConn
}

func runLeaseTest(t *testing.T, prepare func(*servertest.Host), test func(*leaseTest)) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Found(3, prepare)
		time.Sleep(5 * time.Second) // the grace of the first leader ends
		test(&leaseTest{Cluster: c, t: t, root: t.Context(), dial: (*servertest.Host).Conn})
	})
}

func (lt *leaseTest) must(_ any, err error) {
	lt.t.Helper()
	if err != nil {
		lt.t.Fatal(err)
	}
}

// grant grants a lease, and attaches the key "a/ID".
func (lt *leaseTest) grant(id, ttl int64) {
	lt.t.Helper()
	conn := lt.dial(lt.Leader())
	lt.must(pb.NewLeaseClient(conn).LeaseGrant(lt.root, &pb.LeaseGrantRequest{ID: id, TTL: ttl}))
	lt.must(pb.NewKVClient(conn).Put(lt.root, &pb.PutRequest{Key: fmt.Append(nil, "a/", id), Lease: id}))
}

// exists reports whether the key of a lease exists. It waits for the applier.
func (lt *leaseTest) exists(id int64) bool {
	lt.t.Helper()
	resp, err := pb.NewKVClient(lt.dial(lt.Leader())).Range(lt.root, &pb.RangeRequest{Key: fmt.Append(nil, "a/", id)})
	lt.must(nil, err)
	return resp.Count == 1
}

// send sends a request that may not return before a stall ends, and waits until it is in the log.
func (lt *leaseTest) send(request func(*grpc.ClientConn)) {
	conn := lt.dial(lt.Leader())
	go request(conn)
	time.Sleep(100 * time.Millisecond)
}

// stall blocks the appliers of the hosts with a put, until resume is called.
func (lt *leaseTest) stall(hosts ...*servertest.Host) (resume func()) {
	for _, h := range hosts {
		h.SetApplyDelay(time.Hour)
	}
	root := lt.root // the test may log in again while the put waits
	lt.send(func(conn *grpc.ClientConn) { pb.NewKVClient(conn).Put(root, &pb.PutRequest{Key: []byte("slow")}) })
	return func() {
		for _, h := range hosts {
			h.SetApplyDelay(0)
		}
		time.Sleep(600 * time.Millisecond) // a revocation that is due gets applied
	}
}

// login returns a context for the requests of a user, whose password is its name.
func (lt *leaseTest) login(conn *grpc.ClientConn, user string) (context.Context, error) {
	resp, err := pb.NewAuthClient(conn).Authenticate(lt.t.Context(), &pb.AuthenticateRequest{Name: user, Password: user})
	return metadata.AppendToOutgoingContext(lt.t.Context(), rpctypes.TokenFieldNameGRPC, resp.GetToken()), err
}

// enableAuth adds root, and the users ann and bob, who may write the keys below "a/".
func (lt *leaseTest) enableAuth() {
	conn := lt.dial(lt.Leader())
	auth, ctx := pb.NewAuthClient(conn), lt.root
	for _, name := range []string{"root", "ann", "bob"} {
		lt.must(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name}))
		lt.must(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name}))
		lt.must(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
		keys := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a/"), RangeEnd: []byte("a0")}
		lt.must(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: keys}))
	}
	lt.must(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	var err error
	lt.root, err = lt.login(conn, "root")
	lt.must(nil, err)
	synctest.Wait() // let the followers enable authentication too
}

// renewOnce renews a lease on a new stream, as etcd's client does, and returns its TTL.
func renewOnce(ctx context.Context, conn *grpc.ClientConn, id int64) (int64, error) {
	ctx, cancel := context.WithTimeout(requireLeader(ctx), time.Second)
	defer cancel()
	stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	if err != nil {
		return 0, err
	}
	return renewOn(stream, id)
}

func renewOn(stream pb.Lease_LeaseKeepAliveClient, id int64) (int64, error) {
	stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // Recv returns the error
	resp, err := stream.Recv()
	return resp.GetTTL(), err
}

// keepRenewing calls renew at intervals for the time d. Each call must promptly return a TTL.
func (lt *leaseTest) keepRenewing(d time.Duration, renew func() (int64, error)) {
	lt.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(renewalInterval) {
		began := time.Now()
		if ttl, err := renew(); err != nil || ttl <= 0 || time.Since(began) > renewalInterval {
			lt.t.Fatalf("a renewal returned %d, %v after %v", ttl, err, time.Since(began))
		}
	}
}

// onEachMember returns a function that renews a lease through one member after the other.
func (lt *leaseTest) onEachMember(renew func(*grpc.ClientConn) (int64, error)) func() (int64, error) {
	var conns []*grpc.ClientConn
	for _, h := range lt.Running() {
		conns = append(conns, lt.dial(h))
	}
	return func() (int64, error) {
		conns = append(conns[1:], conns[0])
		return renew(conns[0])
	}
}

// renewer is like onEachMember for root and new streams.
func (lt *leaseTest) renewer(id int64) func() (int64, error) {
	return lt.onEachMember(func(conn *grpc.ClientConn) (int64, error) { return renewOnce(lt.root, conn, id) })
}

// survivesStall checks that lease 1 can be renewed while the appliers of the hosts stall, and that lease 2, which
// nobody renews, ends.
func (lt *leaseTest) survivesStall(d time.Duration, renew func() (int64, error), hosts ...*servertest.Host) {
	lt.t.Helper()
	lt.grant(1, 2)
	lt.grant(2, 2)
	resume := lt.stall(hosts...)
	lt.keepRenewing(d, renew)
	resume()
	if !lt.exists(1) || lt.exists(2) {
		lt.t.Errorf("the lease that was renewed exists: %t; the other one: %t", lt.exists(1), lt.exists(2))
	}
}

func TestRenewalsDuringStall(t *testing.T) {
	depth.Slow(t)
	for name, renewer := range map[string]func(*leaseTest) func() (int64, error){
		"new streams": func(lt *leaseTest) func() (int64, error) { return lt.renewer(1) },
		"one stream": func(lt *leaseTest) func() (int64, error) {
			stream, err := pb.NewLeaseClient(lt.Followers()[0].Conn()).LeaseKeepAlive(lt.root)
			lt.must(nil, err)
			return func() (int64, error) { return renewOn(stream, 1) }
		},
		"JSON": func(lt *leaseTest) func() (int64, error) {
			url := "http://" + lt.Followers()[0].ClientAddr() + "/v3/lease/keepalive"
			return func() (int64, error) {
				resp, err := lt.HTTP(nil).Post(url, "application/json", strings.NewReader(`{"ID":1}`))
				lt.must(nil, err)
				defer resp.Body.Close()
				body, err := io.ReadAll(resp.Body)
				return int64(strings.Count(string(body), `"TTL":"2"`)), err
			}
		},
		"a login for each stream": func(lt *leaseTest) func() (int64, error) {
			lt.enableAuth()
			logins := lt.Leader().Conn()
			return lt.onEachMember(func(conn *grpc.ClientConn) (int64, error) {
				ctx, err := lt.login(logins, "ann")
				lt.must(nil, err)
				return renewOnce(ctx, conn, 1)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLeaseTest(t, nil, func(lt *leaseTest) { lt.survivesStall(15*time.Second, renewer(lt), lt.Hosts()...) })
		})
	}
}

// withToken returns a function that gives all hosts one cluster token.
func withToken() func(*servertest.Host) {
	token := muster.NewToken(0)
	return func(h *servertest.Host) { h.Config.Node.Token = token }
}

// certificate issues a client certificate, and returns it with a function that connects with it.
func (lt *leaseTest) certificate(user string) (*x509.Certificate, func(*servertest.Host) *grpc.ClientConn) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	chain, err := private.AuthorityOf(lt.Leader().Server().Node().Authority()).Issue(lt.t.Context(), key.Public(), pki.Terms{User: user, TTL: time.Hour})
	lt.must(nil, err)
	pair := tls.Certificate{PrivateKey: key}
	for block, rest := pem.Decode(chain); block != nil; block, rest = pem.Decode(rest) {
		pair.Certificate = append(pair.Certificate, block.Bytes)
	}
	leaf, err := x509.ParseCertificate(pair.Certificate[0])
	lt.must(nil, err)
	config := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}}
	return leaf, func(h *servertest.Host) *grpc.ClientConn { return lt.Dial(h.ClientAddr(), config) }
}

func TestRenewalsWithCertificateDuringStall(t *testing.T) {
	depth.Slow(t)
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		_, lt.dial = lt.certificate("root")
		_, ann := lt.certificate("ann")
		_, stranger := lt.certificate("stranger")
		lt.enableAuth()
		hosts, i := lt.Hosts(), 0
		lt.survivesStall(6*time.Second, func() (int64, error) {
			i++
			return renewOnce(lt.t.Context(), ann(hosts[i%3]), 1)
		}, hosts...)

		defer lt.stall(hosts...)()
		if ttl, err := renewOnce(lt.t.Context(), stranger(hosts[0]), 1); err == nil {
			lt.t.Errorf("a certificate without a user has renewed the lease: %d", ttl)
		}
	})
}

// A member must know the certificates that are issued and revoked while its applier stalls, also after a restart.
func TestCertificatesChangeDuringStall(t *testing.T) {
	depth.Slow(t)
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		_, lt.dial = lt.certificate("root")
		lt.enableAuth()
		lt.grant(1, 60)
		stolen, thief := lt.certificate("ann")
		h := lt.Followers()[0]
		defer lt.stall(h)()
		lt.must(private.AuthorityOf(lt.Leader().Server().Node().Authority()).Revoke(lt.t.Context(), stolen))
		_, ann := lt.certificate("ann")
		for _, restart := range []bool{false, true} {
			if restart {
				h.Kill()
				lt.must(nil, h.Start())
			}
			time.Sleep(renewalInterval)
			if ttl, err := renewOnce(lt.t.Context(), thief(h), 1); status.Code(err) != codes.Unauthenticated {
				lt.t.Errorf("restart %t: a revoked certificate gets %d, %v", restart, ttl, err)
			}
			if _, err := lt.login(thief(h), "ann"); status.Code(err) != codes.Unauthenticated {
				lt.t.Errorf("restart %t: a login with a revoked certificate gets %v", restart, err)
			}
			withCertificate, without := ann(h), lt.Dial(h.ClientAddr(), &tls.Config{InsecureSkipVerify: true})
			lt.keepRenewing(2*time.Second, func() (int64, error) { return renewOnce(lt.t.Context(), withCertificate, 1) })
			ctx, err := lt.login(without, "ann")
			lt.must(nil, err)
			stream, err := pb.NewLeaseClient(without).LeaseKeepAlive(ctx)
			lt.must(nil, err)
			lt.keepRenewing(2*time.Second, func() (int64, error) { return renewOn(stream, 1) })
		}
	})
}

func TestRenewalsWhileStallMovesLeadership(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		old := lt.Leader()
		lt.survivesStall(20*time.Second, lt.renewer(1), old)
		if lt.Leader() == old {
			lt.t.Error("the stalled member still leads")
		}
	})
}

func TestRenewalsWhileNewLeaderApplies(t *testing.T) {
	for name, lose := range map[string]func(*leaseTest){
		"killed": func(lt *leaseTest) { lt.Leader().Kill() },
		"silent": func(lt *leaseTest) { lt.Net.Partition([]string{lt.Leader().Name}) },
	} {
		t.Run(name, func(t *testing.T) {
			runLeaseTest(t, nil, func(lt *leaseTest) {
				lt.grant(1, 2)
				old, conn := lt.Leader(), lt.Followers()[0].Conn()
				resume := lt.stall(lt.Hosts()...)
				lose(lt)
				eventually.True(lt.t, "another member leads", func() bool { return lt.Leader() != nil && lt.Leader() != old })
				time.Sleep(renewalInterval)
				lt.keepRenewing(6*time.Second, func() (int64, error) { return renewOnce(lt.root, conn, 1) })
				resume()
				if !lt.exists(1) {
					lt.t.Fatal("the lease has expired")
				}
				time.Sleep(3 * time.Second)
				if lt.exists(1) {
					lt.t.Error("the lease doesn't end without renewals")
				}
			})
		})
	}
}

// A renewal that was forwarded to a silent leader must reach its successor in time.
func TestRenewalFollowsNewLeader(t *testing.T) {
	runLeaseTest(t, shortElections, func(lt *leaseTest) {
		lt.grant(1, 1)
		// renewOnce is not used: it requires a leader, so it fails if split votes delay the election.
		ctx, cancel := context.WithTimeout(lt.root, time.Second)
		defer cancel()
		stream, err := pb.NewLeaseClient(lt.Followers()[0].Conn()).LeaseKeepAlive(ctx)
		lt.must(nil, err)
		lt.Net.Partition([]string{lt.Leader().Name})
		if ttl, err := renewOn(stream, 1); ttl != 1 {
			lt.t.Errorf("got %d, %v", ttl, err)
		}
	})
}

// A restarted member applies its own log again. After a crash, its store may not even know that there are users.
func TestRenewalsOnRestartedMemberDuringStall(t *testing.T) {
	depth.Slow(t)
	for _, how := range []string{"stopped", "killed", "all killed"} {
		t.Run(how, func(t *testing.T) {
			runLeaseTest(t, nil, func(lt *leaseTest) {
				lt.enableAuth()
				stopped := lt.Followers()[:1]
				if how == "stopped" {
					stopped[0].Stop()
				} else if how == "all killed" {
					stopped = lt.Hosts()
				}
				lt.grant(1, 3)
				resume := lt.stall(lt.Hosts()...)
				for _, h := range stopped {
					h.Kill()
				}
				for _, h := range stopped {
					h.Config.Auth.RootPassword = "root"
					lt.must(nil, h.Start())
				}
				conn := stopped[0].Conn()
				ctx, err := lt.login(conn, "ann")
				lt.must(nil, err)
				lt.keepRenewing(5*time.Second, func() (int64, error) { return renewOnce(ctx, conn, 1) })
				lt.keepRenewing(5*time.Second, lt.onEachMember(func(conn *grpc.ClientConn) (int64, error) {
					ctx, err := lt.login(conn, "ann")
					lt.must(nil, err)
					return renewOnce(ctx, conn, 1)
				}))
				if ttl, err := renewOnce(lt.t.Context(), conn, 1); !errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
					lt.t.Errorf("a caller without a user gets %d, %v", ttl, err)
				}
				resume()
				lt.root, err = lt.login(conn, "root")
				if lt.must(nil, err); !lt.exists(1) {
					lt.t.Error("the lease has expired")
				}
			})
		})
	}
}

// Much may queue up behind a long command. None of it may delay a renewal, or the login before it.
func TestRenewalsBesideOtherRequestsDuringStall(t *testing.T) {
	depth.Slow(t)
	for name, others := range map[string]func(lt *leaseTest, stalled, working *grpc.ClientConn){
		"a change of users": func(lt *leaseTest, _, working *grpc.ClientConn) {
			lt.must(pb.NewAuthClient(working).RoleAdd(lt.root, &pb.AuthRoleAddRequest{Name: "new"}))
		},
		"more commands than raft passes to the applier": func(lt *leaseTest, _, working *grpc.ClientConn) {
			for range 13 {
				// The transaction is refused after it is committed, so it fills no store.
				compare := []*pb.Compare{{Key: randomValue(1400 << 10)}}
				put := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k")}}
				pb.NewKVClient(working).Txn(lt.t.Context(), &pb.TxnRequest{Compare: compare, Success: []*pb.RequestOp{{Request: put}}})
			}
		},
		"puts that wait": func(lt *leaseTest, stalled, _ *grpc.ClientConn) {
			for size := 1 << 20; size > 0; size /= 2 {
				for range 3 {
					go pb.NewKVClient(stalled).Put(lt.root, &pb.PutRequest{Key: []byte("k"), Value: randomValue(size)})
				}
				time.Sleep(time.Millisecond)
			}
		},
		"requests for the time to live": func(lt *leaseTest, _, working *grpc.ClientConn) {
			for range 100 {
				go pb.NewLeaseClient(working).LeaseTimeToLive(lt.root, &pb.LeaseTimeToLiveRequest{ID: 1})
			}
		},
		"a revocation without permission": func(lt *leaseTest, _, working *grpc.ClientConn) {
			eve, err := lt.login(working, "eve")
			lt.must(nil, err)
			_, err = pb.NewLeaseClient(working).LeaseRevoke(eve, &pb.LeaseRevokeRequest{ID: 1})
			if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
				lt.t.Errorf("the revocation returns %v", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLeaseTest(t, func(h *servertest.Host) { h.Config.Node.MaxPendingBytes = 2 << 20 }, func(lt *leaseTest) {
				stalled, working := lt.Leader().Conn(), lt.Followers()[0].Conn()
				lt.must(pb.NewAuthClient(working).UserAdd(lt.root, &pb.AuthUserAddRequest{Name: "eve", Password: "eve"}))
				lt.enableAuth()
				lt.grant(1, 60)
				defer lt.stall(lt.Leader())()
				others(lt, stalled, working)
				time.Sleep(renewalInterval)
				lt.keepRenewing(time.Second, lt.onEachMember(func(conn *grpc.ClientConn) (int64, error) {
					ctx, err := lt.login(conn, "ann")
					lt.must(nil, err)
					return renewOnce(ctx, conn, 1)
				}))
			})
		})
	}
}

// The command of a login may be lost with the leader. The member must notice that without applying the log.
func TestLoginOutlivesLeaderDuringStall(t *testing.T) {
	runLeaseTest(t, shortElections, func(lt *leaseTest) {
		lt.enableAuth()
		old, h := lt.Leader(), lt.Followers()[0]
		conn := h.Conn()
		defer lt.stall(lt.Hosts()...)()
		old.SetLatency(10 * time.Millisecond)
		time.AfterFunc(70*time.Millisecond, old.Kill)
		var wg sync.WaitGroup
		defer wg.Wait()
		for range 15 { // the leader is killed in each phase of a login
			wg.Go(func() {
				began := time.Now()
				if _, err := lt.login(conn, "ann"); err != nil || time.Since(began) > 2*time.Second {
					lt.t.Errorf("got %v after %v", err, time.Since(began))
				}
			})
			time.Sleep(5 * time.Millisecond)
		}
	})
}

// A leader that was cut off may have commands in its log that are never committed. They must not count, whether
// entries or a snapshot replace them.
func TestUncommittedChangeOfUsersDoesNotCount(t *testing.T) {
	depth.Slow(t)
	for name, puts := range map[string]int{"entries": 0, "snapshot": 30} {
		t.Run(name, func(t *testing.T) {
			runLeaseTest(t, func(h *servertest.Host) { h.Config.Node.SnapshotLogBytes = 16 << 10 }, func(lt *leaseTest) {
				lt.enableAuth()
				lt.grant(1, 60)
				old := lt.Leader()
				conn := old.Conn()
				lt.Net.Partition([]string{old.Name, servertest.ClientHost})
				pending, giveUp := context.WithCancel(lt.root)
				lt.send(func(conn *grpc.ClientConn) { pb.NewAuthClient(conn).AuthDisable(pending, &pb.AuthDisableRequest{}) })
				// A member sends a command to the next leader while its caller still waits, and it would then be committed.
				giveUp()
				refuses := func() {
					if ttl, err := renewOnce(lt.t.Context(), conn, 1); err == nil {
						lt.t.Errorf("a caller without a user has renewed the lease: %d", ttl)
					}
				}
				refuses()
				lt.Net.Partition([]string{old.Name})
				eventually.True(lt.t, "another member leads", func() bool { return lt.Leader() != nil && lt.Leader() != old })
				for client := pb.NewKVClient(lt.Leader().Conn()); puts > 0; puts-- {
					lt.must(client.Put(lt.root, &pb.PutRequest{Key: []byte("k"), Value: randomValue(8 << 10)}))
					time.Sleep(renewalInterval)
				}
				old.SetApplyDelay(time.Hour)
				defer old.SetApplyDelay(0)
				lt.Net.Heal()
				time.Sleep(3 * time.Second)
				conn = old.Conn()
				ctx, err := lt.login(conn, "ann")
				lt.must(nil, err)
				lt.keepRenewing(time.Second, func() (int64, error) { return renewOnce(ctx, conn, 1) })
				refuses()
			})
		})
	}
}

func TestRenewalOfLeaseGrantedAfterAlarmDuringStall(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		conn := lt.Followers()[0].Conn()
		alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1}
		defer lt.stall(lt.Leader())()
		lt.must(pb.NewMaintenanceClient(conn).Alarm(lt.root, alarm))
		alarm.Action = pb.AlarmRequest_DEACTIVATE
		lt.must(pb.NewMaintenanceClient(conn).Alarm(lt.root, alarm))
		lt.must(pb.NewLeaseClient(conn).LeaseGrant(lt.root, &pb.LeaseGrantRequest{ID: 1, TTL: 2}))
		lt.keepRenewing(time.Second, lt.renewer(1))
	})
}

func TestRenewalOfLeaseThatLeaderHasNotApplied(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		defer lt.stall(lt.Leader())()
		lt.must(pb.NewLeaseClient(lt.Followers()[0].Conn()).LeaseGrant(lt.root, &pb.LeaseGrantRequest{ID: 1, TTL: 2}))
		lt.keepRenewing(4*time.Second, lt.renewer(1))
	})
}

// Lease 1 is renewed at a leader that is lost afterwards, and lease 2 at its successor, which is still applying.
func TestRenewalResetsCheckpointDuringStall(t *testing.T) {
	depth.NoRace(t)
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.grant(1, 400)
		lt.grant(2, 400)
		time.Sleep(301 * time.Second)
		resume := lt.stall(lt.Hosts()...)
		lt.keepRenewing(time.Second, lt.renewer(1))
		lt.Leader().Kill()
		time.Sleep(2 * time.Second)
		lt.keepRenewing(time.Second, lt.renewer(2))
		resume()
		time.Sleep(time.Second)
		for _, id := range []int64{1, 2} {
			resp, err := pb.NewLeaseClient(lt.Leader().Conn()).LeaseTimeToLive(lt.root, &pb.LeaseTimeToLiveRequest{ID: id})
			if resp.GetTTL() < 390 {
				lt.t.Errorf("lease %d: the next leader says %v, %v", id, resp, err)
			}
		}
	})
}

func TestNoRenewalOfLeaseWhoseRevocationIsInTheLog(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.grant(1, 60)
		lt.grant(2, 2)
		defer lt.stall(lt.Hosts()...)()
		lt.keepRenewing(time.Millisecond, lt.renewer(1))
		lt.send(func(conn *grpc.ClientConn) {
			pb.NewLeaseClient(conn).LeaseRevoke(lt.root, &pb.LeaseRevokeRequest{ID: 1})
		})
		time.Sleep(3 * time.Second) // lease 2 expires
		check := func() {
			for _, id := range []int64{1, 2} {
				for renew, i := lt.renewer(id), 0; i < 6; i++ {
					if ttl, err := renew(); ttl != 0 || err != nil {
						lt.t.Fatalf("lease %d: got %d, %v", id, ttl, err)
					}
				}
			}
		}
		check()

		// The next leader finds the revocations in the log that it has stored.
		for _, h := range lt.Hosts() {
			h.Kill()
			lt.must(nil, h.Start())
		}
		time.Sleep(5 * time.Second)
		for _, h := range lt.Hosts() {
			if ttl, _ := renewOnce(lt.root, h.Conn(), 1); ttl != 0 {
				lt.t.Errorf("after a restart: got %d", ttl)
			}
		}
	})
}

// Whether a user may revoke a lease is known only when the command is applied. That must neither end the lease, nor
// delay the other leases of the stream.
func TestUndecidedRenewalDelaysNoOther(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		lt.grant(1, 2)
		lt.grant(2, 2)
		conn := lt.Followers()[0].Conn()
		ann, err := lt.login(conn, "ann")
		lt.must(nil, err)
		resume := lt.stall(lt.Hosts()...)
		lt.send(func(conn *grpc.ClientConn) {
			pb.NewKVClient(conn).Put(lt.root, &pb.PutRequest{Key: []byte("only root"), Lease: 2})
		})
		lt.send(func(conn *grpc.ClientConn) { pb.NewLeaseClient(conn).LeaseRevoke(ann, &pb.LeaseRevokeRequest{ID: 2}) })
		stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(lt.root)
		lt.must(nil, err)
		lt.must(nil, stream.Send(&pb.LeaseKeepAliveRequest{ID: 2}))
		for range 10 {
			lt.must(nil, stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			if resp, err := stream.Recv(); resp.GetID() != 1 || resp.GetTTL() != 2 {
				lt.t.Fatalf("got %v, %v", resp, err)
			}
			time.Sleep(renewalInterval)
		}
		resume()
		if resp, err := stream.Recv(); resp.GetID() != 2 || resp.GetTTL() != 2 {
			lt.t.Errorf("after the revocation was refused: %v, %v", resp, err)
		}
	})
}

func TestNoRenewalByUserWhoseRemovalIsInTheLog(t *testing.T) {
	depth.Slow(t)
	for name, remove := range map[string]func(context.Context, pb.AuthClient){
		"deleted": func(ctx context.Context, a pb.AuthClient) { a.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: "bob"}) },
		"new password": func(ctx context.Context, a pb.AuthClient) {
			a.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "bob", Password: "new"})
		},
		"role revoked": func(ctx context.Context, a pb.AuthClient) {
			a.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: "bob", Role: "bob"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLeaseTest(t, nil, func(lt *leaseTest) {
				lt.enableAuth()
				lt.grant(1, 2)
				conn := lt.Leader().Conn()
				ann, _ := lt.login(conn, "ann")
				bob, _ := lt.login(conn, "bob")
				defer lt.stall(lt.Leader())()
				remove(lt.root, pb.NewAuthClient(lt.Followers()[0].Conn()))
				if ttl, err := renewOnce(bob, conn, 1); err == nil {
					lt.t.Errorf("bob has renewed the lease: %d", ttl)
				}
				if again, err := lt.login(conn, "bob"); err == nil {
					if ttl, err := renewOnce(again, conn, 1); err == nil {
						lt.t.Errorf("bob has renewed the lease after a new login: %d", ttl)
					}
				}
				lt.keepRenewing(4*time.Second, func() (int64, error) { return renewOnce(ann, conn, 1) })
			})
		})
	}
}

// A leader keeps its role for a while without a quorum, but can't answer renewals.
func TestTimeWithoutQuorumDoesNotCount(t *testing.T) {
	slowElections := func(h *servertest.Host) { h.Config.Node.ElectionTimeout = 4 * time.Second }
	runLeaseTest(t, slowElections, func(lt *leaseTest) {
		lt.grant(1, 6)
		leader := lt.Leader()
		time.Sleep(4 * time.Second)
		lt.Net.Partition([]string{leader.Name, servertest.ClientHost})
		time.Sleep(3 * time.Second)
		lt.Net.Heal()
		eventually.NoError(lt.t, "the leader has a quorum again", func() error {
			ttl, err := renewOnce(lt.root, leader.Conn(), 1)
			if err == nil && ttl != 6 {
				lt.t.Errorf("got a TTL of %d", ttl)
			}
			return err
		})
	})
}

// An only member leads while it waits for the last requests, although it accepts no more renewals.
func TestLeaseSurvivesASlowStop(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		time.Sleep(5 * time.Second) // the grace of the first leader ends
		lt := &leaseTest{Cluster: c, t: t, root: t.Context(), dial: (*servertest.Host).Conn}
		lt.grant(1, 2)
		time.AfterFunc(4*time.Second, lt.stall(h))
		h.Stop()
		lt.must(nil, h.Start())
		c.WaitReady(h)
		if !lt.exists(1) {
			t.Error("the lease has expired while the member was stopping")
		}
	})
}
