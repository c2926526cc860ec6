package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/release"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// system describes how to run one of the compared servers, etcd or muster.
type system struct {
	name       string
	module     string // directory of the module to build it in, relative to bench/
	build      buildFunc
	config     testproc.Config // without the program
	joinFlag   string          // for a member that has lost its disk
	restorer   string          // name of the program that restores a snapshot
	notStore   []string        // directories in a data directory whose size doesn't depend on the store
	largeBatch int             // puts in each transaction that fills a large store
	largeDisk  float64         // disk space that the suite large needs for each byte of values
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
			name:   name,
			module: etcdModule,
			build:  buildEtcd,
			config: testproc.Config{Kind: testproc.KindEtcd, Flags: []string{
				fmt.Sprintf("--quota-backend-bytes=%d", int64(32<<30)), // the default of 2 GiB is too low
				fmt.Sprintf("--heartbeat-interval=%d", heartbeat.Milliseconds()),
				fmt.Sprintf("--election-timeout=%d", election.Milliseconds()),
			}},
			joinFlag:   "--initial-cluster-state=existing",
			restorer:   "etcdutl",
			notStore:   []string{"member/wal"},
			largeBatch: 2, // see bulkBatch
			largeDisk:  3, // two databases, and their logs
		}, nil
	case "muster":
		return system{
			name:   name,
			module: "..",
			build:  release.Build,
			config: testproc.Config{Flags: []string{
				"--heartbeat-interval=" + heartbeat.String(), "--election-timeout=" + election.String(),
			}},
			joinFlag:   "--join-only",
			restorer:   name,
			notStore:   []string{"log", "reserve"},
			largeBatch: 16,
			largeDisk:  1.3, // two stores of about 0.4, with room for updates and merges
		}, nil
	}
	return system{}, fmt.Errorf("unknown system %q: choose from etcd, muster", name)
}

// rejoinEtcd removes the member, and adds it again. It retries, because etcd refuses both changes until the
// other members have been connected for five seconds.
func rejoinEtcd(ctx context.Context, leader *clientv3.Client, m *testproc.Member) error {
	return testproc.Await(ctx, func() error {
		list, err := leader.MemberList(ctx)
		if err != nil {
			return err
		}
		urls := []string{m.PeerURL()}
		if i := slices.IndexFunc(list.Members, func(o *pb.Member) bool { return slices.Equal(o.PeerURLs, urls) }); i >= 0 {
			if _, err := leader.MemberRemove(ctx, list.Members[i].ID); err != nil {
				return err
			}
		}
		_, err = leader.MemberAdd(ctx, urls)
		return err
	})
}
