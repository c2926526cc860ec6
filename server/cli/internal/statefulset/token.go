package statefulset

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/config"
)

// localClusterToken returns the cluster token if it is known without the Kubernetes API, or "".
func (p *Pod) localClusterToken() string {
	if p.ClusterTokenCopy == "" {
		return ""
	}
	for _, file := range []string{filepath.Join(filepath.Dir(p.joinTokenFile), clusterTokenKey), p.ClusterTokenCopy} {
		if token, err := config.ReadToken(file); err == nil {
			return token
		}
	}
	return ""
}

// SaveToken copies the cluster token of s to the pod's volume. Commands run with kubectl exec read it there, because
// the kubelet takes a minute to mount a new key of a Secret. The copy also serves to restore a deleted Secret, for
// example after `helm uninstall`. SaveToken returns an error only if the Secret's value is not a valid token.
func (p *Pod) SaveToken(s Settings) error {
	if p.ClusterTokenCopy == "" {
		return nil
	}
	token, err := config.CheckToken(s.clusterToken)
	if err != nil {
		return fmt.Errorf("%w: the key %s of the Secret %s: %w", muster.ErrConfig, clusterTokenKey, p.secretName(), err)
	}
	if saved, _ := config.ReadToken(p.ClusterTokenCopy); saved == token { // a damaged copy is replaced
		return nil
	}
	if err := os.WriteFile(p.ClusterTokenCopy, []byte(token+"\n"), 0o600); err != nil {
		p.log.Warn("can't copy the cluster token to the volume, so commands in this pod lack it", "err", err)
	}
	return nil
}

// DeleteToken deletes the file that [Pod.SaveToken] wrote, so that a removed member's volume holds no cluster token.
func (p *Pod) DeleteToken() {
	if p.ClusterTokenCopy == "" {
		return
	}
	if err := os.Remove(p.ClusterTokenCopy); err != nil && !errors.Is(err, os.ErrNotExist) {
		p.log.Warn("can't delete the cluster token from the volume", "err", err)
	}
}
