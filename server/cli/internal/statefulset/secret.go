package statefulset

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"os"

	"github.com/musterhq/muster"
)

// Keys in the Kubernetes Secret, and the path at which the pod may mount the join token.
const (
	clusterIDKey     = "cluster-id"
	clusterTokenKey  = "cluster-token"
	joinTokenKey     = "token"
	mountedJoinToken = "/etc/muster/cluster/" + joinTokenKey
)

// secret is a Kubernetes Secret. When it is sent as a patch, the API refuses it if the
// Secret has changed since ResourceVersion.
type secret struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Data map[string][]byte `json:"data"`
}

func (p *Pod) secretName() string { return p.set + "-cluster" }

// localJoinToken returns the join token if it is known without the Kubernetes API, or "".
func (p *Pod) localJoinToken() string {
	mounted, _ := os.ReadFile(p.joinTokenFile) // missing until a pod has stored a token
	return cmp.Or(p.base.JoinToken, string(mounted))
}

// fillSecret adds clusterID and this pod's tokens to the shared Kubernetes Secret. It overwrites no value, except the ID
// after an automatic restore. It takes the pod's settings and returns them updated with the values now in effect. An
// empty clusterID is skipped, and a missing token is generated at random. A token set by a flag takes precedence and is
// never stored.
func (p *Pod) fillSecret(ctx context.Context, clusterID string, own Settings) (Settings, error) {
	path := "/api/v1/namespaces/" + p.api.namespace + "/secrets/" + p.secretName()
	for {
		var s secret
		err := p.api.do(ctx, http.MethodGet, path, nil, &s)
		if err != nil {
			return own, err
		}
		missing := map[string][]byte{}
		if stored := string(s.Data[clusterIDKey]); clusterID != "" && (stored == "" || p.AutoRestore && stored != clusterID) {
			missing[clusterIDKey] = []byte(clusterID)
		}
		if len(s.Data[joinTokenKey]) == 0 && p.base.JoinToken == "" {
			missing[joinTokenKey] = []byte(cmp.Or(own.joinToken, rand.Text()))
		}
		if len(s.Data[clusterTokenKey]) == 0 && p.ClusterTokenCopy != "" {
			missing[clusterTokenKey] = []byte(cmp.Or(own.clusterToken, muster.NewToken(0)))
		}
		if len(missing) > 0 {
			patch, _ := json.Marshal(secret{Metadata: s.Metadata, Data: missing}) // can't fail for this type
			err = p.api.do(ctx, http.MethodPatch, path, patch, &s)
		}
		if errors.Is(err, errConflict) {
			continue
		}
		own.clusterID, own.joinToken = string(s.Data[clusterIDKey]), cmp.Or(p.base.JoinToken, string(s.Data[joinTokenKey]))
		if p.AutoRestore {
			own.clusterID = ""
		}
		if p.ClusterTokenCopy != "" {
			own.clusterToken = string(s.Data[clusterTokenKey])
		}
		return own, err
	}
}
