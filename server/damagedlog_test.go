package server_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// Two of three members have a write when the power fails, and a bit flips in the newest record of one of the two.
// That member and the one without the write must not elect a leader before the intact member returns.
func TestAcknowledgedWriteSurvivesAFlippedBit(t *testing.T) {
	for _, victim := range []int{0, 1} { // the leader, and a follower
		t.Run(fmt.Sprint(victim), func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				must := func(err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				c.Found(3, nil)
				hosts := slices.Insert(c.Followers(), 0, c.Leader())
				hosts[2].PowerOff(crashfs.None)
				_, err := pb.NewKVClient(hosts[0].Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: []byte("v")})
				must(err)
				hosts[0].PowerOff(crashfs.None)
				hosts[1].PowerOff(crashfs.None)

				disk := hosts[victim].Disk()
				newest := slices.Max(servertest.Files(disk, servertest.DataDir+"/log"))
				b, err := disk.ReadFile(newest)
				must(err)
				b[len(bytes.TrimRight(b, "\x00"))-1] ^= 1
				must(disk.WriteFile(newest, b))

				must(hosts[victim].Start())
				must(hosts[2].Start())
				time.Sleep(10 * time.Second)
				must(hosts[1-victim].Start())
				c.WaitReady(hosts...)
				for _, h := range hosts {
					resp, err := pb.NewKVClient(h.Conn()).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
					if err != nil || resp.Count != 1 {
						t.Errorf("%s: got %v, %v", h.Name, resp, err)
					}
				}
			})
		})
	}
}
