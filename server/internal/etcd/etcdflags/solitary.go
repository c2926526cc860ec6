package etcdflags

import (
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/replicated"
)

// A new node waits a second before it founds a cluster, in case it is an existing member whose disk was wiped; see
// [muster.Config.Single]. This file skips that wait if the flags look like those of a test framework, such as envtest.

// isSolitary reports whether the etcd flags can only describe a single-member cluster: they set no name, no peers and
// no advertised peer URL, and the peer listener is on loopback, at a non-default port.
func (t *translator) isSolitary() bool {
	for _, flag := range []string{"name", "initial-cluster", "initial-advertise-peer-urls", "discovery-srv", "discovery-token"} {
		if t.given[flag] != "" {
			return false
		}
	}
	return !slices.ContainsFunc(t.peerListen, func(u *url.URL) bool {
		return u.Port() == "2380" || !address.IsLoopback(u.Hostname())
	})
}

// foundAtOnce lets a single node found its cluster without first waiting to hear from an existing one.
//
// The cluster may grow later, and skipping the wait would then be unsafe if the node were wiped. So when the node gains
// peers, it leaves a marker in the system's temporary directory. Any node that later starts on this port sees the
// marker and waits as usual. A stale marker only delays startup.
func foundAtOnce(c *muster.Config, port string) {
	record := filepath.Join(os.TempDir(), "muster-has-peers-"+port)
	_, err := os.Lstat(record)
	c.FoundAtOnce = errors.Is(err, os.ErrNotExist)
	note := func() { _ = os.Mkdir(record, 0o700) } // it may exist
	options := private.Options(c)
	onEvent, readvertise := c.OnEvent, options.Readvertise
	c.OnEvent = func(e event.Event) {
		switch e.(type) {
		case event.MemberAdded, event.Joined:
			note()
		}
		if onEvent != nil {
			onEvent(e)
		}
	}
	options.Readvertise = func(self cluster.Member, all replicated.Membership) string { // at each start of a member
		if len(all.Members) > 1 {
			note()
		}
		return readvertise(self, all)
	}
}
