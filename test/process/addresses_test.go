package process

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/loopback"
)

// All members restart at new addresses, with the new addresses as seeds. They must find
// each other and remain the same cluster.
func TestAllAddressesChange(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	id := ready(t, ms...)
	fill(t, dial(t, ms...), "a", 10)
	var seeds []string
	for _, m := range ms {
		m.term()
		addrs := loopback.Addrs(t, 2)
		m.Client, m.Peer = addrs[0], addrs[1]
		seeds = append(seeds, m.Peer)
	}
	for _, m := range ms {
		m.Flags = []string{"--seeds", strings.Join(seeds, ",")}
		m.start()
	}
	if got := ready(t, ms...); got != id {
		t.Fatalf("it is cluster %s, and was %s", got, id)
	}
	full(t, dial(t, ms...), "a", 10)
	eventually(t, "all show the new addresses", func() bool {
		for _, m := range ms {
			s, err := m.status()
			if err != nil || len(s.Members) != len(ms) {
				return false
			}
			for _, x := range s.Members {
				if !strings.Contains(strings.Join(seeds, ","), x.PeerAddr) {
					return false
				}
			}
		}
		return true
	})
	voters(t, ms[0], 3)
}
