package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/release"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// system describes how to run one of the compared servers, etcd or muster.
type system struct {
	name   string
	module string // directory of the module to build it in, relative to bench/
	build  buildFunc
	args   func(self *testproc.Member, all []*testproc.Member) []string
	// behindRelay returns the flags for a member whose peers reach it through a relay.
	behindRelay func(relay, listen string) []string
	// rejoin prepares the cluster for a member that has lost its disk, and returns the member's new flags.
	rejoin      func(ctx context.Context, leader *clientv3.Client, m *testproc.Member) ([]string, error)
	restorer    string // name of the program that restores a snapshot
	restoreArgs func(m *testproc.Member, file string) []string
	largeDisk   float64 // disk space that the suite large needs for each byte of values
}

// Both systems get these election settings, which are also their defaults.
const (
	heartbeat = 100 * time.Millisecond
	election  = time.Second
)

func systemOf(name string) (system, error) {
	switch name {
	case "etcd":
		return system{
			name:        name,
			module:      etcdModule,
			build:       buildEtcd,
			args:        etcdArgs,
			behindRelay: func(_, listen string) []string { return []string{"--listen-peer-urls=http://" + listen} },
			rejoin:      rejoinEtcd,
			restorer:    "etcdutl",
			restoreArgs: etcdRestoreArgs,
			largeDisk:   5.5, // three databases and the snapshot
		}, nil
	case "muster":
		return system{
			name:   name,
			module: "..",
			build:  release.Build,
			args:   musterArgs,
			behindRelay: func(relay, listen string) []string {
				return []string{"--peer-advertise=" + relay, "--peer-listen=" + listen}
			},
			rejoin: func(context.Context, *clientv3.Client, *testproc.Member) ([]string, error) {
				return []string{"--join-only"}, nil
			},
			restorer: name,
			restoreArgs: func(m *testproc.Member, file string) []string {
				return []string{"restore", file, "--name=" + m.Name, "--data-dir=" + m.Dir}
			},
			largeDisk: 3.8, // three compressed stores, and the snapshot both on the member and saved
		}, nil
	}
	return system{}, fmt.Errorf("unknown system %q: choose from etcd, muster", name)
}

func etcdArgs(self *testproc.Member, all []*testproc.Member) []string {
	return append(self.EtcdArgs("http", all),
		fmt.Sprintf("--quota-backend-bytes=%d", int64(32<<30)), // the default of 2 GiB is too low
		fmt.Sprintf("--heartbeat-interval=%d", heartbeat.Milliseconds()),
		fmt.Sprintf("--election-timeout=%d", election.Milliseconds()))
}

func etcdRestoreArgs(m *testproc.Member, file string) []string {
	return []string{
		"snapshot", "restore", file, "--name=" + m.Name, "--data-dir=" + m.Dir,
		"--initial-cluster=" + m.Name + "=http://" + m.Peer, "--initial-advertise-peer-urls=http://" + m.Peer,
	}
}

// rejoinEtcd removes the member, and adds it again. It retries, because etcd refuses both changes until the
// other members have been connected for five seconds.
func rejoinEtcd(ctx context.Context, leader *clientv3.Client, m *testproc.Member) ([]string, error) {
	return []string{"--initial-cluster-state=existing"}, testproc.Await(ctx, func() error {
		list, err := leader.MemberList(ctx)
		if err != nil {
			return err
		}
		scheme, _, _ := strings.Cut(list.Members[0].PeerURLs[0], ":")
		urls := []string{scheme + "://" + m.Peer}
		if i := slices.IndexFunc(list.Members, func(o *pb.Member) bool { return slices.Equal(o.PeerURLs, urls) }); i >= 0 {
			if _, err := leader.MemberRemove(ctx, list.Members[i].ID); err != nil {
				return err
			}
		}
		_, err = leader.MemberAdd(ctx, urls)
		return err
	})
}

func musterArgs(self *testproc.Member, all []*testproc.Member) []string {
	return append(self.MusterArgs(all), "--heartbeat-interval="+heartbeat.String(), "--election-timeout="+election.String())
}
