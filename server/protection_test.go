package server

import (
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
)

func TestClientProtectionNamesTheWeakestAddress(t *testing.T) {
	token, files, mutual := muster.Config{Token: "set"}, TLS{CertFile: "c"}, TLS{CertFile: "c", ClientAuth: true}
	for _, tt := range []struct {
		cfg        Config
		users      bool
		mode, text string
	}{
		{Config{}, false, adminapi.ModePlain, "plain text, open to anyone"},
		{Config{}, true, adminapi.ModePlain, "plain text, keys need a password"},
		{Config{NoClientPort: true}, false, adminapi.ModeClosed, "no port"},
		{Config{TLS: TLS{Auto: true}}, false, adminapi.ModeAuto, "TLS with a self-signed certificate, open to anyone"},
		{Config{TLS: files, Node: token}, false, adminapi.ModeFiles, "TLS with the operator's certificate, open to anyone"},
		{Config{TLS: mutual}, true, adminapi.ModeFiles, "TLS with the operator's certificate, needs a client certificate"},
		{Config{Node: token}, false, adminapi.ModeToken, "TLS with the cluster's certificate, needs a client certificate"},
		{Config{Node: token}, true, adminapi.ModeToken, "TLS with the cluster's certificate, needs a client certificate or a password"},
		{Config{Node: token, Listen: "http://a:1"}, false, adminapi.ModePlain, "plain text, open to anyone"},
		{
			Config{Node: token, Listen: "a:1,http://a:2"}, false, adminapi.ModeMixed,
			"plain text at a:2, open to anyone; elsewhere TLS with the cluster's certificate, needs a client certificate",
		},
	} {
		cfg := tt.cfg.withDefaults()
		clients, _, err := cfg.endpoints()
		if got := cfg.clientProtection(clients, tt.users); err != nil || got.Mode != tt.mode || got.Text != tt.text {
			t.Errorf("got %+v, %v; want %s: %s", got, err, tt.mode, tt.text)
		}
	}
}

func (n *fakeNode) MovingToTLS() bool { return false }
