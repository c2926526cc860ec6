package process

import (
	"net"
	"strings"
	"testing"
)

// A name with A and AAAA records, such as localhost, lists each machine twice. Nodes that listen only on IPv4 must not
// wait for their own IPv6 addresses.
func TestFoundersListenOnOneOfTwoListedAddresses(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("needs IPv6:", err)
	}
	l.Close()
	ms := []*member{newMember(t, "a"), newMember(t, "b"), newMember(t, "c")}
	var addrs []string
	for _, m := range ms {
		_, port, _ := net.SplitHostPort(m.Peer)
		addrs = append(addrs, m.Peer, "[::1]:"+port)
	}
	for _, m := range ms {
		m.start("--expect", "3", "--seeds", strings.Join(addrs, ","))
	}
	ready(t, ms...)
}
