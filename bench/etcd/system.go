package main

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/bench/internal/release"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// system is a kind of server.
type system struct {
	name   string
	module string // directory of the module to build it in, relative to bench/
	build  func(ctx context.Context, module, out string) error
	args   func(self *testproc.Member, all []*testproc.Member) []string
}

// Both systems get these election settings, which are also their defaults.
const (
	heartbeat = 100 * time.Millisecond
	election  = time.Second
)

func systemOf(name string) (system, error) {
	switch name {
	case "etcd":
		return system{name: name, module: "etcdserver", build: buildEtcd, args: etcdArgs}, nil
	case "muster":
		return system{name: name, module: "..", build: release.Build, args: musterArgs}, nil
	}
	return system{}, fmt.Errorf("unknown system %q: choose from etcd, muster", name)
}

func etcdArgs(self *testproc.Member, all []*testproc.Member) []string {
	return append(self.EtcdArgs("http", all),
		fmt.Sprintf("--quota-backend-bytes=%d", int64(8<<30)), // the default of 2 GiB is too low for the suite costs
		fmt.Sprintf("--heartbeat-interval=%d", heartbeat.Milliseconds()),
		fmt.Sprintf("--election-timeout=%d", election.Milliseconds()))
}

func musterArgs(self *testproc.Member, all []*testproc.Member) []string {
	return append(self.MusterArgs(all), "--heartbeat-interval="+heartbeat.String(), "--election-timeout="+election.String())
}
