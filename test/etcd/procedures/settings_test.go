package procedures

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// starts returns a procedure that starts one member with the given flags, which are separated by spaces.
func starts(name, flags string) procedure {
	return procedure{name: name, members: 1, flags: strings.Fields(flags), steps: func(c *cluster) {
		c.members[0].put("key", "value")
		c.members[0].expect("key", "value")
	}}
}

// get returns the response to a GET request, and its body. pair is the client's certificate, or nil.
func get(url string, pair *testcert.Pair) (*http.Response, []byte, error) {
	config := &tls.Config{InsecureSkipVerify: true} // as Patroni does
	if pair != nil {
		cert, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			return nil, nil, err
		}
		config.Certificates = []tls.Certificate{cert}
	}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: time.Minute}
	resp, err := client.Get(url)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, body, err
}

// getJSON decodes the response to a GET request into v, and returns its header.
func (c *cluster) getJSON(url string, pair *testcert.Pair, v any) http.Header {
	c.Helper()
	resp, body, err := get(url, pair) //nolint:bodyclose // get has closed it
	c.check(err)
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != "application/json" || json.Unmarshal(body, v) != nil {
		c.Fatalf("%s: %s, %v: %s", url, resp.Status, resp.Header, body)
	}
	return resp.Header
}

func TestSettings(t *testing.T) {
	run(t, []procedure{
		starts("other spellings", "--log-level=WARNING --log-format= --metrics=none --heartbeat-interval=0x20 --vv --snapshot=false"+
			" --auth-token=simple,ttl=5m --feature-gates=InitialCorruptCheck=true --feature-gates=LeaseCheckpoint=true"),
		starts("values out of range", "--max-request-bytes=104857600 --max-txn-ops=9000000000000000000 --bcrypt-cost=99"+
			" --quota-backend-bytes=-1 --watch-progress-notify-interval=-1s --grpc-keepalive-min-time=-1s"+
			" --auto-compaction-mode=revision --auto-compaction-retention=5m"),
		starts("zero and empty values", "--max-txn-ops=0 --bcrypt-cost=0 --auth-token= --auth-token-ttl=0 --auto-compaction-retention="+
			" --max-concurrent-streams=0 --grpc-keepalive-interval=0 --grpc-keepalive-timeout=0 --watch-progress-notify-interval=0"+
			" --tls-min-version= --log-level= --listen-metrics-urls= --initial-cluster-token= --discovery-srv= --snapshot-count=0"),
		starts("TLS settings without https", "--cert-file=missing --key-file=missing --client-cert-auth --client-crl-file=missing"+
			" --client-cert-allowed-hostname=a --peer-auto-tls"),
		{name: "TLS and plain text on one port", steps: func(c *cluster) {
			m := c.founders(1)[0]
			m.start("--auto-tls", "--listen-client-urls="+m.ClientURL()+",https://"+m.Client,
				"--cipher-suites=TLS_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_3DES_EDE_CBC_SHA")
			m.awaitReady()
			m.ctl("put", "key", "value")
			_, err := c.tool("etcdctl", "--endpoints=https://"+m.Client,
				"--insecure-skip-tls-verify", "--dial-timeout=20s", "--command-timeout=20s", "get", "key")
			c.check(err)
		}},
		{name: "a Unix socket beside TCP between members", steps: func(c *cluster) {
			dir, err := os.MkdirTemp("", "") // the path of a socket must be short
			c.check(err)
			c.Cleanup(func() { os.RemoveAll(dir) })
			all := c.founders(2)
			all[0].initial = append(all[0].initial, "--listen-peer-urls=unix://"+dir+"/peer,"+all[0].PeerURL())
			c.startAll(all...)
			c.expectCluster(all...)
			_, err = os.Stat(dir + "/peer")
			c.check(err)
		}},
		{name: "0.0.0.0 is advertised as given", steps: func(c *cluster) {
			m := c.newMember()
			const client, peer = "http://0.0.0.0:1", "http://0.0.0.0:2"
			m.initial = []string{"--advertise-client-urls=" + client, "--initial-advertise-peer-urls=" + peer}
			c.startAll(m)
			if got := m.list()[0]; got.ClientURLs[0] != client || got.PeerURLs[0] != peer {
				c.Errorf("listed: %v", got)
			}
		}},
		{name: "no operations in a transaction", members: 1, flags: []string{"--max-txn-ops=0"}, steps: func(c *cluster) {
			err := c.members[0].call(func(ctx context.Context, api api) error {
				_, err := api.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("key")}}})
				return err
			})
			if err == nil || !strings.Contains(err.Error(), "too many operations") {
				c.Errorf("got %v", err)
			}
		}},
		{name: "Unix sockets between members", steps: func(c *cluster) {
			dir, err := os.MkdirTemp("", "") // the path of a socket must be short
			c.check(err)
			c.Cleanup(func() { os.RemoveAll(dir) })
			m, url := c.newMember(), "unix://"+dir+"/peer"
			m.initial = []string{"--listen-peer-urls=" + url, "--initial-advertise-peer-urls=" + url}
			m.initial = append(m.initial, "--listen-metrics-urls=unix://"+dir+"/metrics")
			c.startAll(m)
			m.put("key", "value")
			m.Kill()
			c.startAll(m)
			m.expect("key", "value")
		}},
		{name: "a request of 32 MiB", members: depth.Pick(1, 3), steps: func(c *cluster) {
			value := make([]byte, 32<<20-1024)
			c.await("the value is stored", func() error {
				return c.members[0].call(func(ctx context.Context, api api) error {
					_, err := api.Put(ctx, &pb.PutRequest{Key: []byte("key"), Value: value})
					return err
				})
			})
			last := c.members[len(c.members)-1]
			last.restart()
			c.await("the value is read", func() error {
				return last.call(func(ctx context.Context, api api) error {
					resp, err := api.Range(ctx, &pb.RangeRequest{Key: []byte("key")}, grpc.MaxCallRecvMsgSize(64<<20))
					if err == nil && len(resp.Kvs[0].Value) != len(value) {
						c.Errorf("got %d bytes", len(resp.Kvs[0].Value))
					}
					return err
				})
			})
		}, flags: []string{"--max-request-bytes=33554432", "--heartbeat-interval=100"}},
	})
}

func TestPeerPort(t *testing.T) {
	run(t, []procedure{
		{name: "members and version", members: 1, steps: func(c *cluster) {
			m, learner := c.members[0], c.newMember()
			m.add(learner, "--learner")
			var want, got []*pb.Member // encoding/json matches the names of the fields without regard to case
			for _, e := range m.list() {
				want = append(want, &pb.Member{
					ID: e.ID, Name: e.Name, PeerURLs: e.PeerURLs, ClientURLs: e.ClientURLs, IsLearner: e.IsLearner,
				})
			}
			header := c.getJSON(m.PeerURL()+"/members", nil, &got)
			if !reflect.DeepEqual(got, want) || header.Get("X-Etcd-Cluster-ID") != strconv.FormatUint(m.status().Header.ClusterId, 16) {
				c.Errorf("got %v with %v, want %v", got, header, want)
			}
			if _, body, err := get(m.PeerURL()+"/raft/probing", nil); !strings.Contains(string(body), `"OK":true`) { //nolint:bodyclose // closed
				c.Errorf("the probe gives %s, %v", body, err)
			}
			var version map[string]string
			if c.getJSON(m.PeerURL()+"/version", nil, &version); version["etcdserver"] != m.status().Version {
				c.Errorf("got %v", version)
			}
		}},
		{name: "with certificates", steps: func(c *cluster) {
			ca := testcert.New(c, "members")
			pair, m := ca.Issue("member", -time.Hour, time.Hour), c.newMember()
			url := "https://" + m.Peer
			m.start("--listen-peer-urls="+url, "--initial-advertise-peer-urls="+url,
				"--peer-cert-file="+pair.Cert, "--peer-key-file="+pair.Key, "--peer-trusted-ca-file="+ca.File, "--peer-client-cert-auth")
			m.awaitReady()
			var got []*pb.Member
			if c.getJSON(url+"/members", &pair, &got); len(got) != 1 || got[0].PeerURLs[0] != url {
				c.Errorf("got %v", got)
			}
			if _, body, err := get(url+"/members", nil); err == nil { //nolint:bodyclose // get has closed it
				c.Errorf("without a certificate: %s", body)
			}
		}},
	})
}
