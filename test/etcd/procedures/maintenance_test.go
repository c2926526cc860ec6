package procedures

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
)

// TestMaintenance runs the procedures of the pages "Maintenance" and "Clustering guide" of etcd's guide.
func TestMaintenance(t *testing.T) {
	run(t, []procedure{
		{name: "exceeded quota", members: 1, flags: []string{"--quota-backend-bytes=2097152"}, steps: exceededQuota},
		{name: "requests during the founding", steps: requestsDuringFounding},
	})
}

// exceededQuota fills a cluster until it raises NOSPACE, and then frees space as the guide says.
func exceededQuota(c *cluster) {
	m1 := c.members[0]
	m2 := m1.join(c.newMember())
	c.await("the quota is exceeded", func() error {
		err := m2.call(func(ctx context.Context, api api) error {
			_, err := api.Put(ctx, &pb.PutRequest{Key: []byte("large"), Value: incompressible(256 << 10)})
			return err
		})
		if err == nil || !strings.Contains(err.Error(), "database space exceeded") {
			return fmt.Errorf("the put returned %v", err)
		}
		return nil
	})
	c.await("a listed member has raised the alarm", func() error {
		for _, a := range m1.alarms() {
			if a.Alarm == pb.AlarmType_NOSPACE && (a.MemberID == m1.entry(m1).ID || a.MemberID == m1.entry(m2).ID) {
				return nil
			}
		}
		return fmt.Errorf("the alarms are %v", m1.alarms())
	})
	m2.ctl("compact", "--physical", fmt.Sprint(m2.status().Header.Revision))
	m1.ctl("defrag", "--cluster")
	m1.ctl("alarm", "disarm")
	m2.ctl("put", "key", "value")
	m1.ctl("endpoint", "hashkv", "--cluster")
	m2.ctl("snapshot", "save", c.path("backup.db"))
	_, err := c.tool("etcdutl", "snapshot", "status", c.path("backup.db"))
	c.check(err)
}

func incompressible(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}

// requestsDuringFounding sends each kind of request once, while only one founder runs.
func requestsDuringFounding(c *cluster) {
	all := c.founders(3)
	m1 := all[0]
	m1.start()
	c.await("the client port is open", func() error {
		conn, err := net.Dial("tcp", m1.Client)
		if err == nil {
			conn.Close()
		}
		return err
	}, m1)
	var requests errgroup.Group
	for _, line := range []string{"put key value", "get key", "lease grant 60", "member list", "endpoint health", "lock name true"} {
		requests.Go(func() error {
			_, err := m1.tryCtl(strings.Fields(line)...)
			return err
		})
	}
	requests.Go(func() error {
		resp, err := http.Post(m1.ClientURL()+"/v3/kv/put", "application/json", strings.NewReader(`{"key":"anNvbg==","value":"eWVz"}`))
		if err == nil {
			resp.Body.Close()
		}
		return err
	})
	// This request runs out of time, and so the others have waited for as long. muster sends its reason
	// just before the deadline, so on a busy machine the reason may arrive too late.
	c.await("a put fails with what the member waits for", func() error {
		_, err := m1.tryCtl("--dial-timeout=2s", "--command-timeout=2s", "put", "early", "value")
		switch {
		case err == nil:
			c.Fatal("a put has succeeded without the other founders")
		case c.isMuster() && !strings.Contains(err.Error(), "in no cluster yet"):
			return err
		}
		return nil
	}, m1)
	c.startAll(all[1:]...)
	c.check(requests.Wait())
	m1.expect("key", "value")
	m1.expect("json", "yes")
	m1.expect("early", "")
}
