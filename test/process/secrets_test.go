package process

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// expectNoSecrets searches content for each secret, as text and in base64.
func expectNoSecrets(t *testing.T, secrets []string, name string, content []byte) {
	t.Helper()
	for _, secret := range secrets {
		forms := []string{secret}
		for offset := range 3 { // the encoding depends on where the secret starts
			encoded := base64.RawStdEncoding.EncodeToString([]byte(secret[offset:]))
			forms = append(forms, encoded[:len(encoded)/4*4])
		}
		for _, form := range forms {
			if bytes.Contains(content, []byte(form)) {
				t.Errorf("%s contains %q", name, form)
			}
		}
	}
}

// eachFile calls visit with the member's log, and with each file in its data directory.
func (m *member) eachFile(visit func(path string, content []byte)) {
	filepath.WalkDir(filepath.Dir(m.Dir), func(path string, _ fs.DirEntry, _ error) error {
		content, _ := os.ReadFile(path) // the member may have removed the file
		visit(path, content)
		return nil
	})
}

// expectNoSecretsIn searches the data directories, logs and status of the members.
func expectNoSecretsIn(t *testing.T, secrets []string, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		m.eachFile(func(path string, content []byte) { expectNoSecrets(t, secrets, path, content) })
		for _, path := range []string{"/v1/status", "/v1/why", "/v1/migration"} {
			var content json.RawMessage
			eventually(t, path, func() bool { return m.get(path, &content) == nil })
			expectNoSecrets(t, secrets, path, content)
		}
	}
}

// login returns a new token of a user.
func (m *member) login(user, password string) string {
	m.t.Helper()
	c := dial(m.t, m)
	return ask(m.t, "log in", func(ctx context.Context) (string, error) {
		resp, err := c.Authenticate(ctx, user, password)
		if err != nil {
			return "", err
		}
		return resp.Token, nil
	})
}

// accepts reports whether the member serves a read with the token.
func (m *member) accepts(token string) bool {
	m.t.Helper()
	code := 0
	eventually(m.t, m.Name+" decides about a token", func() bool {
		req, _ := http.NewRequest(http.MethodPost, "http://"+m.Client+"/v3/kv/range", strings.NewReader(`{"key":"aw=="}`))
		req.Header.Set("Authorization", token)
		resp, err := (&http.Client{Timeout: attempt}).Do(req)
		if err != nil {
			return false
		}
		resp.Body.Close()
		code = resp.StatusCode
		return code == http.StatusOK || code == http.StatusUnauthorized
	})
	return code == http.StatusOK
}

func TestPasswordsAndTokensStayOutOfFilesAndLogs(t *testing.T) {
	t.Parallel()
	const joinToken, jwtKey = "the-join-token-of-this-cluster", "the-key-that-signs-all-tokens"
	const first, second, wrong = "the-first-password", "the-second-password", "a-mistyped-password"
	dir := t.TempDir()
	for name, content := range map[string]string{"token": joinToken, "jwt": jwtKey} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, kind := range map[string]string{"simple": "simple", "jwt": "jwt,sign-method=HS256,priv-key=" + filepath.Join(dir, "jwt")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := startSingle(t, "n1", "--join-token-file", filepath.Join(dir, "token"), "--auth-token", kind,
				"--bcrypt-cost", "4", "--log-level", "debug", "--warning-unary-request-duration", "1ns")
			ready(t, m)
			c := dial(t, m)
			ask(t, "add a user", func(ctx context.Context) (any, error) { return c.UserAdd(ctx, "ann", first) })
			ask(t, "change the password", func(ctx context.Context) (any, error) { return c.UserChangePassword(ctx, "ann", second) })
			enableRoot(t, m)
			if _, err := c.Authenticate(t.Context(), "ann", wrong); err == nil {
				t.Error("logged in with a wrong password")
			}
			m.login("ann", second)
			token := m.login("root", "root")
			if !m.accepts(token) || m.accepts("x"+token) {
				t.Error("the member does not tell the token from a wrong one")
			}
			secret := token[:strings.LastIndex(token, ".")]
			expectNoSecretsIn(t, []string{joinToken, jwtKey, first, second, wrong, secret}, m)
			if kind != "simple" {
				return
			}
			var hashes [][]byte
			m.eachFile(func(_ string, content []byte) {
				hashes = append(hashes, regexp.MustCompile(`sha256:[0-9a-f]{64}`).FindAll(content, -1)...)
			})
			if len(hashes) == 0 {
				t.Error("the Raft log has no hash of a token")
			}
			for _, hash := range hashes {
				if m.accepts(string(hash) + strings.TrimPrefix(token, secret)) {
					t.Errorf("%s from the Raft log is accepted as a token", hash)
				}
			}
		})
	}
}
