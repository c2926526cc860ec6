package server

import "testing"

// TestAddressesForClients: they are told to clients as host:port, however they were
// written, with https:// where that is TLS.
func TestAddressesForClients(t *testing.T) {
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{Config{Listen: "http://A:1/", Advertise: "HTTP://A:1/ , b:2,unix:///run/x"}, "a:1,b:2,unix:///run/x"},
		{Config{Listen: "a:1", Advertise: "HTTP://A:1/ , B:2", TLS: TLS{Auto: true}}, "a:1,https://b:2"},
	} {
		clients, _, err := c.cfg.endpoints()
		if err != nil || len(clients) != 1 || clients[0].addr != "a:1" {
			t.Fatalf("%q: %v, %v", c.cfg.Listen, clients, err)
		}
		if got := c.cfg.advertised(clients); got != c.want {
			t.Errorf("%q: %q, want %q", c.cfg.Advertise, got, c.want)
		}
	}
}
