package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// The tests of this file check that a store or a keyring that is missing is not taken for an empty one.

func TestNodeWithoutTheStateDoesNotDescribeIt(t *testing.T) {
	depth.Slow(t)
	for _, state := range []string{"blank", "catching up", "repairing"} {
		t.Run(state, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				c := newVirtualCluster(t)
				s := memberStates[state](c)
				for _, path := range []string{"/v1/backup", "/v1/migration", "/v1/trust/authorities"} {
					req, _ := http.NewRequest(http.MethodGet, "http://"+s.cfg.Node.Name+":2479"+path, nil)
					if got := c.send(c.httpClient(caller{}), req); strings.HasPrefix(got.text, "200") {
						t.Errorf("%s: %s", path, got.text)
					}
				}
				checkHasNoHash(t, s)
				s.Close()
				checkHasNoHash(t, s)
			})
		})
	}
}

// checkHasNoHash checks that s gives another member nothing to compare with its own keys or users.
func checkHasNoHash(t *testing.T, s *Server) {
	var response struct{ Behind bool }
	b, err := maintenance.RespondWithHash(t.Context(), s.store, []byte(`{"revision":2}`))
	if err == nil && (json.Unmarshal(b, &response) != nil || !response.Behind) {
		t.Errorf("the hash of the keys: %s", b)
	}
	if _, index, err := s.store.HashState(t.Context()); err == nil && index > 0 {
		t.Errorf("the hash of the state is for index %d", index)
	}
}

// A node without its keyring can't know that its own token was revoked.
func TestLostKeyringDoesNotUndoARevocation(t *testing.T) {
	depth.Slow(t)
	for _, lost := range []string{"keyring", "keyring state"} {
		t.Run(lost, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				c := newVirtualCluster(t)
				own, _ := muster.ParseToken(c.token)
				c.must(nil, c.servers["n1"].authority.AddToken(t.Context(), muster.NewToken(0)))
				c.must(nil, c.servers["n1"].authority.RevokeToken(t.Context(), own.ID))
				time.Sleep(time.Second)
				body := fmt.Sprintf(`{"id":%q,"bump_revision":1}`, c.servers["n3"].Status().Self.ID)
				c.stop("n3", "n1", "n2")
				for file := range strings.FieldsSeq(lost) {
					c.must(nil, os.Remove(filepath.Join(c.dataDir("n3"), file)))
				}
				s := c.start("n3", nil)
				config, _ := private.TokenTLS(c.token)
				from := caller{tls: config}
				if lost != "keyring" {
					time.Sleep(3 * time.Second) // a node that has just started refuses to re-form the cluster
				}
				req, _ := http.NewRequest(http.MethodPost, "https://n3:2379/v1/recover", strings.NewReader(body))
				req.Header.Set("Content-Type", "application/json")
				if got := c.send(c.httpClient(from), req); strings.HasPrefix(got.text, "200") {
					t.Fatalf("the revoked token has re-formed the cluster: %s", got.text)
				}
				for request, got := range c.askEverything(from, s) {
					if lowestRank(request) == root && got.outcome == served && !listed(mayAskNewNode, request) {
						t.Errorf("%s is served: %.200s", request, got.text)
					}
				}
			})
		})
	}
}
