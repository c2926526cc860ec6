package etcdflags

import (
	"errors"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// A new node waits a second before it founds a cluster, in case it is an existing member whose disk was wiped; see
// [muster.Config.Single]. This file skips that wait if the flags look like those of a test framework, such as envtest.

// isSolitary reports whether the flags would work in etcd only for a single-member cluster. Such a member has no name
// and advertises etcd's default peer URL, but listens on another port, and only on this machine.
func (t *translator) isSolitary() bool {
	for _, flag := range []string{"name", "initial-cluster", "initial-advertise-peer-urls", "discovery-srv", "discovery-token"} {
		if t.given[flag] != "" {
			return false
		}
	}
	return !slices.ContainsFunc(t.peerListen, func(u *url.URL) bool {
		return u.Port() == "2380" || u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
	})
}

// foundAtOnce makes a single node found its cluster without first waiting to hear from an existing one.
//
// The wait is needed if the node is a wiped member of a larger cluster, and an operator can still add members, because
// muster advertises the real peer port. So once the node has peers, it leaves a marker in the system's temporary
// directory, and later nodes with this port wait as usual. A stale marker only costs that wait.
func foundAtOnce(c *muster.Config, port string) {
	record := filepath.Join(os.TempDir(), "muster-has-peers-"+port)
	_, err := os.Lstat(record)
	c.FoundAtOnce = errors.Is(err, os.ErrNotExist)
	note := func() { _ = os.Mkdir(record, 0o700) } // it may exist
	onEvent, readvertise := c.OnEvent, c.Readvertise
	c.OnEvent = func(e event.Event) {
		switch e.(type) {
		case event.MemberAdded, event.Joined:
			note()
		}
		if onEvent != nil {
			onEvent(e)
		}
	}
	c.Readvertise = func(self cluster.Member, all cluster.Membership) string { // at each start of a member
		if len(all.Members) > 1 {
			note()
		}
		return readvertise(self, all)
	}
}
