package etcdflags

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/replicated"
)

// This file translates the flags --initial-..., which matter only at the first start.

// errNobodyToJoin means that a node must join an existing cluster but knows no other
// member's address. Founding a cluster instead would be unsafe: a node that lost its disk
// would create a second, empty cluster.
var errNobodyToJoin = errors.New("--initial-cluster-state is existing, but --initial-cluster lists only this member, " +
	"so there is nobody to join: add a member of the cluster to --initial-cluster, " +
	"or leave out --initial-cluster-state to found a cluster of one")

// defaultCluster is etcd's default of --initial-cluster. Configuration templates often set this
// value, and etcd then treats the flag as unset.
const defaultCluster = "default=" + peerURL

// hasStarted reports whether a node of muster or etcd has stored something in a data directory.
func hasStarted(dir string) bool {
	return slices.ContainsFunc([]string{"state", "machine", "member"}, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}

// hasData reports whether dir has etcd's files or a muster snapshot, which every member's directory has.
func hasData(dir string) bool {
	return slices.ContainsFunc([]string{"snapshot", "member/snap"}, func(name string) bool {
		entries, err := os.ReadDir(filepath.Join(dir, name))
		return len(entries) > 0 || err != nil && !errors.Is(err, os.ErrNotExist)
	})
}

// cluster sets the advertised peer address, and the flags with which the node founds or joins a cluster. A member that
// restarts doesn't need these flags, and they may be outdated. So if the node has run before, errors in them are stored
// in t.NoCluster, and don't make the translation fail.
func (t *translator) cluster() {
	if t.given["initial-cluster"] == defaultCluster && t.valueOr("name", "default") != "default" {
		delete(t.given, "initial-cluster")
	}
	state := t.valueOr("initial-cluster-state", "new")
	if state != "new" && state != "existing" {
		t.errorf("--initial-cluster-state %q: want new or existing", state)
	}
	failures := len(t.errs)
	members, listed := t.initialCluster()
	own := t.ownURL(listed)
	if v := t.given["discovery"]; v != "" && !isFalse(v) { // if it were ignored, each member would found its own cluster
		t.errorf("--discovery is not supported: etcd 3.7 has no v2 discovery either; " +
			"use --initial-cluster, --discovery-srv or --discovery-endpoints")
	}
	if own.Port() != "0" { // else the system chooses the port
		t.set("peer-advertise", own.Host)
	}
	if len(split(t.given["initial-advertise-peer-urls"])) > 1 {
		t.note("of --initial-advertise-peer-urls, only %s is advertised to the other members", own)
	}
	if len(t.errs) == failures {
		t.seeds(members, listed, own, state)
	}
	if t.Started && len(t.errs) > failures {
		t.NoCluster, t.errs = errors.Join(t.errs[failures:]...), t.errs[:failures]
		t.note("this matters only at the first start: %v", t.NoCluster)
	}
}

// initialCluster parses --initial-cluster. It returns each member's first address, keyed by name, and all of this
// member's URLs. `etcdctl member add` omits the names of unstarted members, so they get the key "=ADDRESS".
func (t *translator) initialCluster() (members map[string]string, own []*url.URL) {
	members = map[string]string{}
	for _, part := range split(t.given["initial-cluster"]) {
		name, addr, ok := strings.Cut(part, "=")
		if !ok {
			t.errorf("--initial-cluster %q: want NAME=http://HOST:PORT for each member, separated by commas", t.given["initial-cluster"])
			return nil, nil
		}
		urls := t.urls("initial-cluster", addr)
		if urls == nil {
			return nil, nil
		}
		u := urls[0]
		if name = cmp.Or(strings.TrimSpace(name), "="+u.Host); name == t.valueOr("name", "default") {
			own = append(own, u)
		}
		members[name] = cmp.Or(members[name], u.Host)
	}
	return members, own
}

// ownURL chooses the peer URL that this member advertises, preferring one that is listed for it in --initial-cluster.
func (t *translator) ownURL(listed []*url.URL) *url.URL {
	const flag = "initial-advertise-peer-urls"
	urls := listed
	if t.given[flag] != "" {
		urls = t.urls(flag, t.given[flag])
	}
	if len(urls) == 0 {
		t.network.ownIsSocket = isSocket(t.peerListen[0])
		return defaultURL(t.peerListen[0])
	}
	own := urls[0]
	if i := matchingURL(listed, urls); i >= 0 {
		own = listed[i]
	} else if len(listed) > 0 && !t.Started && t.existing {
		own = listed[0] // as in etcd: `member add` has registered this address
	}
	if t.network.ownIsSocket = isSocket(own); !address.Unspecified(own.Hostname()) { // a member must not move to 0.0.0.0
		t.peerAddr = own.Host
	}
	return own
}

// seeds translates --initial-cluster into muster's --seeds, or into --single for a new one-member cluster. The members
// map holds peer addresses by name. The listed URLs are this member's entries in --initial-cluster, and must include
// own, its advertised URL.
func (t *translator) seeds(members map[string]string, listed []*url.URL, own *url.URL, state string) {
	name := t.valueOr("name", "default")
	members[name] = own.Host
	var addrs []string
	for _, n := range slices.Sorted(maps.Keys(members)) {
		addrs = append(addrs, members[n])
	}
	switch {
	case t.given["initial-cluster"] != "" && !slices.Contains(listed, own):
		t.errorf("--initial-cluster must contain %s=%s, the --name and --initial-advertise-peer-urls of this member", name, own)
	case len(slices.Compact(slices.Sorted(slices.Values(addrs)))) < len(addrs):
		t.errorf("--initial-cluster %s lists an address for two members", t.given["initial-cluster"])
	case len(addrs) > 1:
		t.set("seeds", strings.Join(addrs, ","))
		if state == "existing" && !t.Started {
			t.note("--initial-cluster-state is existing and the data directory is empty, so this node waits for a cluster, " +
				"or for a majority of new members; if it should have data, check that its volume is mounted")
		}
	case state == "existing":
		t.NoCluster = errNobodyToJoin
	default:
		t.set("single", "true")
		// Several members may share a working directory, so other data is no reason to refuse the start.
		if others, _ := filepath.Glob("*.etcd/member"); len(others) > 0 && !t.Started && t.given["data-dir"] == "" {
			t.note("this member starts without data in %s.etcd; if its name has changed, set --data-dir to its previous directory, such as %s",
				name, filepath.Dir(others[0]))
		}
	}
}

// readvertise implements [startup.Options.Readvertise]. As in etcd, a member keeps its registered address until `etcdctl
// member update` changes it. Unlike in etcd, a member that no longer listens there switches to the address in its
// flags.
func (t *translator) readvertise(self cluster.Member, all replicated.Membership) string {
	switch {
	case self.MovesTo == "" && self.PeerAddr == t.peerAddr:
		return self.PeerAddr
	case self.MovesTo != "" && (self.MovesTo == t.peerAddr || listensAt(t.peerListen, self.MovesTo)):
		return self.MovesTo
	case listensAt(t.peerListen, self.PeerAddr):
		return self.PeerAddr
	case t.peerAddr == "" && len(all.Members) > 1: // the others may reach it through a proxy or NAT
		return cmp.Or(self.MovesTo, self.PeerAddr)
	}
	return ""
}

// RestoreSeeds translates the flag --initial-cluster of `etcdutl snapshot restore` into peer
// addresses, separated by commas. name is the member that is restored. The result is "" if no
// other member is listed.
func RestoreSeeds(initialCluster, name string) (string, error) {
	t := &translator{given: map[string]string{"initial-cluster": initialCluster, "name": name}}
	members, own := t.initialCluster()
	switch {
	case len(t.errs) > 0:
		return "", errors.Join(t.errs...)
	case len(own) == 0:
		return "", fmt.Errorf("--initial-cluster has no member named %q: set --name to one of its members", name)
	case len(members) == 1:
		return "", nil
	}
	return strings.Join(slices.Sorted(maps.Values(members)), ","), nil
}

// PeerURLs parses a value of --initial-cluster, and returns the URLs of each member by name. It returns nil for "".
func PeerURLs(initialCluster string) (map[string][]string, error) {
	if initialCluster == "" {
		return nil, nil
	}
	t := &translator{}
	members := map[string][]string{}
	for _, part := range split(initialCluster) {
		name, addr, _ := strings.Cut(part, "=")
		if name == "" || len(t.urls("initial-cluster", addr)) == 0 {
			t.errorf("--initial-cluster %q: want NAME=http://HOST:PORT for each member, separated by commas", initialCluster)
		}
		members[name] = append(members[name], addr)
	}
	return members, errors.Join(t.errs...)
}
