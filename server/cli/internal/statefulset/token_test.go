package statefulset

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
)

// startWithToken starts a pod that keeps its copy of the token in file, and returns the node's token.
func startWithToken(t *testing.T, p *Pod, file string) string {
	t.Helper()
	p.ClusterTokenCopy = file
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s, ok := p.Prepare(ctx)
	if !ok {
		return ""
	}
	if err := p.SaveToken(s); err != nil {
		t.Fatal(err)
	}
	return p.Config(s).Token
}

func TestTokenSurvivesTheSecretAndTheAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, down := t.TempDir()+"/token", &fakeAPI{down: true}
		if got := startWithToken(t, down.pod(), file); got != "" {
			t.Fatal("a pod has made up a token without the API")
		}
		token := startWithToken(t, (&fakeAPI{replicas: 3}).pod(), file)
		if _, err := muster.ParseToken(token); err != nil {
			t.Fatal(err)
		}
		if startWithToken(t, down.pod(), file) != token {
			t.Error("without the API, the pod does not use its copy")
		}
		empty := &fakeAPI{replicas: 3}
		p := empty.pod()
		if startWithToken(t, p, file) != token || string(empty.secret.Data[clusterTokenKey]) != token {
			t.Error("an empty Secret was not restored from the copy")
		}

		next := muster.NewToken(0)
		empty.secret.Data[clusterTokenKey] = []byte(next + "\r\n")
		if startWithToken(t, p, file); startWithToken(t, down.pod(), file) != next {
			t.Error("a new token in the Secret has not replaced the copy")
		}
		if err := p.SaveToken(Settings{clusterToken: next[:30]}); !errors.Is(err, muster.ErrConfig) || p.localClusterToken() != next {
			t.Errorf("a part of a token: got %v, want ErrConfig and an unchanged copy", err)
		}
		p.DeleteToken()
		if _, err := os.Stat(file); err == nil {
			t.Error("the copy was not deleted")
		}
	})
}

func TestSecretHasNoTokenByDefault(t *testing.T) {
	f := &fakeAPI{replicas: 3}
	if token := startWithToken(t, f.pod(), ""); token != "" || f.secret.Data[clusterTokenKey] != nil {
		t.Errorf("the node has the token %q, and the Secret %q", token, f.secret.Data)
	}
}
