package scenario_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

// As in etcd, a cluster forms if most of its founders were started as new, whatever they are restarted with. Each word
// has the starts of one founder, n for new and e for existing. Only the last starts overlap.
func TestInitialStates(t *testing.T) {
	depth.Slow(t)
	states := map[byte]startup.InitialState{'n': startup.StateNew, 'e': startup.StateExisting}
	for starts, forms := range map[string]bool{
		"ne": true, "ne ne ne": true, "n ne n": true, "ne nee e": true, "e n n": true, "en e ne": true,
		"ee ee e": false, "e n e": false, "ne e": false,
	} {
		subtestInVirtualTime(t, starts, func(t *testing.T) {
			words := strings.Fields(starts)
			state := map[string]startup.InitialState{}
			c := mustertest.New(t, mustertest.Options{Founders: len(words), Config: func(name string, cfg *muster.Config) {
				// etcd's flags for an existing cluster of one say nothing about founding.
				private.Options(cfg).InitialState, cfg.Single = state[name], cfg.Single && state[name] == startup.StateNew
			}})
			for i, name := range c.Founders() {
				for k := range words[i] {
					if state[name] = states[words[i][k]]; k < len(words[i])-1 {
						c.Start(name)
						time.Sleep(500 * time.Millisecond)
						c.Crash(name)
					}
				}
			}
			c.Start()
			if forms {
				c.Ready(within(t, time.Minute))
				checkOneCluster(t, c)
				return
			}
			time.Sleep(20 * time.Second)
			for _, name := range c.Running() {
				checkNoCluster(t, c.Member(name))
				if m := c.Member(name); !why(m, "no_cluster_found") && !why(m, "seeds_differ") {
					t.Errorf("%s reports %v", name, m.Why())
				}
			}
		})
	}
}

// A node may advertise another address than the announced one, as long as it responds there. It takes the place of the
// announcement, also if it first has to learn the cluster's name.
func TestAnnouncedUnderAnotherAddress(t *testing.T) {
	for _, c := range []struct {
		join    cluster.JoinPolicy
		cluster string
	}{{cluster.JoinOpen, ""}, {cluster.JoinApproved, ""}, {cluster.JoinApproved, "other"}} {
		subtestInVirtualTime(t, fmt.Sprint(c), func(t *testing.T) {
			all := mustertest.New(t, mustertest.Options{Founders: 1, Config: func(name string, cfg *muster.Config) {
				cfg.Policy.Join, private.Options(cfg).KeepClusterName, private.Options(cfg).AdoptClusterName = c.join, true, true
				if name != "n1" {
					cfg.PeerAdvertise, cfg.PeerListen = cfg.PeerListen, cfg.PeerListen+","+name+":7000"
					cfg.Cluster = cmp.Or(c.cluster, cfg.Cluster)
				}
			}})
			all.Start()
			all.Ready(t.Context())
			n1 := all.Member("n1")
			if _, err := private.NodeOf(n1.Node).Announce(t.Context(), []string{"http://n9:7000"}, true); err != nil {
				t.Fatal(err)
			}
			a, err := private.NodeOf(n1.Node).Announce(t.Context(), []string{"http://n2:7000"}, true)
			if err != nil {
				t.Fatal(err)
			}
			all.Start("n3", "n2")
			all.Ready(within(t, time.Minute), "n2")
			time.Sleep(5 * time.Second)
			s := n1.Status()
			m, _ := s.Member(all.Member("n2").Status().Self.ID)
			if m.Alias != a.ID || m.Wanted != cluster.Learner || m.PeerAddr != mustertest.Addr("n2") || len(s.Announced) != 1 {
				t.Errorf("n2 is %+v; announced: %+v", m, s.Announced)
			}
			if c.join == cluster.JoinApproved {
				checkNoCluster(t, all.Member("n3"))
			}
		})
	}
}
