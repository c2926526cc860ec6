package muster_test

import (
	"errors"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/discovery/file"
)

// TestExpectIsChecked: which combinations of Expect, Seeds, Discovery, Single and
// JoinOnly are valid, and what the error says about the others.
func TestExpectIsChecked(t *testing.T) {
	seeds, found := []string{"a:1", "b:1"}, []discovery.Provider{&file.Provider{}}
	for _, c := range []struct {
		cfg  muster.Config
		want string // "" : it is right
	}{
		{muster.Config{Expect: 2, Seeds: seeds}, ""},
		{muster.Config{Expect: 3, Seeds: seeds[:1]}, ""},
		{muster.Config{Expect: 32, Seeds: seeds}, ""},
		{muster.Config{Expect: 1, Seeds: seeds}, "use Config.Single"},
		{muster.Config{Expect: -1, Seeds: seeds}, "2 to 32"},
		{muster.Config{Expect: 33, Seeds: seeds}, "2 to 32"},
		{muster.Config{Expect: 3}, "without Config.Seeds"},
		{muster.Config{Expect: 3, Single: true}, "both Config.Expect and Config.Single"},
		{muster.Config{Expect: 3, Discovery: found}, ""},
		{muster.Config{JoinOnly: true, Discovery: found}, ""},
		{muster.Config{Single: true, Discovery: found}, ""},
		{muster.Config{Seeds: seeds, Discovery: found}, "Config.Discovery without Config.Expect or Config.JoinOnly"},
		{muster.Config{Discovery: found}, "Config.Discovery without Config.Expect or Config.JoinOnly"},
		{muster.Config{Expect: 3, Discovery: []discovery.Provider{nil}}, "nil provider"},
		{muster.Config{Single: true, PinFile: "e/pin"}, ""},
		{muster.Config{Single: true, PinFile: "d/pin"}, "inside the data directory"},
		{muster.Config{Expect: 3, JoinOnly: true, Seeds: seeds}, "both Config.Expect and Config.JoinOnly"},
	} {
		c.cfg.Name, c.cfg.DataDir = "a", "d"
		err := c.cfg.Validate()
		switch {
		case c.want == "" && err == nil:
		case c.want == "" || !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), c.want):
			t.Errorf("%+v: %v, want %q", c.cfg, err, c.want)
		}
	}
}

// TestErrorsNameFields: a program that embeds muster has no flags, and each name in an error
// must be a field that it can set.
func TestErrorsNameFields(t *testing.T) {
	files := muster.PeerTLS{KeyFile: "k", Auto: true, SystemRoots: true, ClientKeyFile: "k"}
	names := muster.PeerTLS{ClientCertFile: "c", AllowedCNs: []string{"a"}, AllowedHostnames: []string{"a"}}
	for _, cfg := range []muster.Config{
		{},
		{Single: true, JoinOnly: true, Expect: 1, JoinToken: "short", PeerListen: "0.0.0.0:1", PeerTLS: files},
		{Single: true, Seeds: []string{"https://a:1"}, Expect: 99, JoinToken: " ", PeerAdvertise: "a", PeerTLS: names},
		{Discovery: []discovery.Provider{nil}, DataDir: "d", PinFile: "d/pin", ClientAdvertise: "a"},
		{Single: true, HeartbeatInterval: 1, ElectionTimeout: 1, MaxCommandBytes: -1, Policy: cluster.Policy{Paused: "x"}},
	} {
		text := cfg.Validate().Error()
		if strings.Contains(text, "--") {
			t.Errorf("the error names a flag: %s", text)
		}
		for _, name := range regexp.MustCompile(`Config(\.\w+)+`).FindAllString(text, -1) {
			typ := reflect.TypeOf(cfg)
			for _, part := range strings.Split(name, ".")[1:] {
				field, ok := typ.FieldByName(part)
				if !ok {
					t.Fatalf("there is no field %s: %s", name, text)
				}
				typ = field.Type
			}
		}
	}
}
