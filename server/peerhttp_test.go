package server

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

func TestPeerPortListsMembers(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(*Config) {})
		code, body, err := getOver(t, "http://"+s.PeerAddr()+"/members", nil, false)
		var members []peerMember
		if err != nil || code != http.StatusOK || json.Unmarshal([]byte(body), &members) != nil || len(members) != 1 ||
			members[0].ID != uint64(s.Status().Self.ID) || !slices.Equal(members[0].ClientURLs, []string{"http://" + s.ClientAddr()}) {
			t.Errorf("/members: %d %s, %v", code, body, err)
		}
		code, body, err = getOver(t, "http://"+s.PeerAddr()+"/health", nil, false)
		if err != nil || code != http.StatusBadRequest || !strings.Contains(body, "Clients use the client port") {
			t.Errorf("/health: %d %s, %v", code, body, err)
		}
	})
}

func TestPeerPortHidesMembersBehindJoinToken(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(c *Config) { c.Node.JoinToken = "0123456789abcdef" })
		code, body, err := getOver(t, "http://"+s.PeerAddr()+"/members", nil, false)
		if err != nil || code != http.StatusForbidden || strings.Contains(body, s.ClientAddr()) {
			t.Errorf("/members: %d %s, %v", code, body, err)
		}
		code, body, err = getOver(t, "http://"+s.PeerAddr()+"/version", nil, false)
		if err != nil || code != http.StatusOK || !strings.Contains(body, `"etcdserver":"`+EtcdVersion) {
			t.Errorf("/version: %d %s, %v", code, body, err)
		}
	})
}

func TestPeerPortRequiresCertificateForHTTP(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "members")
		pair := ca.Issue("member", -time.Hour, time.Hour)
		s, _ := single(t, func(c *Config) {
			c.Node.PeerTLS = muster.PeerTLS{CertFile: pair.Cert, KeyFile: pair.Key, CAFile: ca.File}
		})
		url := "https://" + s.PeerAddr() + "/members"
		if code, body, err := getOver(t, url, clientConfig(t, ca.File, &pair), true); err != nil || code != http.StatusOK ||
			!strings.Contains(body, `"peerURLs":["https://`) {
			t.Errorf("with a certificate: %d %s, %v", code, body, err)
		}
		if code, body, err := getOver(t, url, clientConfig(t, ca.File, nil), false); err == nil {
			t.Errorf("without a certificate: %d %s", code, body)
		}
	})
}
