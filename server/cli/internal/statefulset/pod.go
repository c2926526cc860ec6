// Package statefulset lets a member run as a pod of a Kubernetes StatefulSet, without an
// operator. It takes four things from the Kubernetes API:
//
//   - The number of replicas. That many pods found a new cluster. When it is lowered,
//     the leader removes the surplus members, whose pods keep running until then.
//   - The Secret NAME-cluster, where NAME is the name of the StatefulSet. The pods store the
//     join token, the cluster ID and, if asked to, the cluster token in it. Once it has an ID,
//     no pod founds a cluster, except from its backups.
//   - The state of the other pods. A pod that is deleted keeps running while the quorum needs it.
//   - The zone, from a label of the Kubernetes node.
//
// An existing member also starts, serves and stops while the API is unavailable.
package statefulset

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
)

const (
	// pollInterval is how often the StatefulSet's replica count is polled.
	pollInterval = 2 * time.Second
	// startTime is how long a starting pod tries to reach the API before it starts anyway.
	startTime = 10 * time.Second
)

// Pod is the pod in which this process runs.
type Pod struct {
	api           *api
	log           *slog.Logger
	base          muster.Config // from the flags
	set           string        // name of the StatefulSet
	addrSuffix    string        // follows the name of each pod in its peer address
	nodeName      string        // of the Kubernetes node
	zoneLabel     string
	joinTokenFile string // where the kubelet mounts the join token of the Secret

	// ClusterTokenCopy is the path of a copy of the cluster token ([muster.Config.Token]) on the pod's volume. If it is
	// set, the pods share the token through a Kubernetes Secret. Otherwise the token comes from the flags.
	ClusterTokenCopy string
	// AutoRestore says that the pods restore the backups after all volumes were lost. The cluster then gets a new ID, so
	// the ID in the Secret is ignored. The target of the backups keeps the pods from founding an empty cluster instead.
	AutoRestore bool
}

// New returns the Pod for the muster node configured by cfg and the environment variables in env. If zoneLabel is not
// empty, it names the Kubernetes node label that holds the zone.
func New(cfg muster.Config, zoneLabel string, env map[string]string, log *slog.Logger) (*Pod, error) {
	p := &Pod{log: log, base: cfg, nodeName: env["NODE_NAME"], zoneLabel: zoneLabel, joinTokenFile: mountedJoinToken}
	p.set = cfg.Name[:max(0, strings.LastIndex(cfg.Name, "-"))]
	p.addrSuffix = strings.TrimPrefix(cfg.PeerAdvertise, cfg.Name)
	switch {
	case ordinal(p.set, cfg.Name) < 0:
		return nil, fmt.Errorf("--name is %q, but must be the name of the pod, such as muster-0", cfg.Name)
	case !strings.HasPrefix(cfg.PeerAdvertise, cfg.Name+"."):
		return nil, wording.Errorf("{--peer-advertise} is %q, but must be the DNS name of the pod, such as %s.SERVICE:2380",
			cfg.PeerAdvertise, cfg.Name)
	case cfg.Single || cfg.JoinOnly || cfg.Expect != 0 || len(cfg.Seeds)+len(cfg.Discovery) > 0:
		return nil, wording.Errorf("the pods find each other by themselves; " +
			"omit {--single}, {--seeds}, {--expect}, {--discover} and {--join-only}")
	case zoneLabel != "" && p.nodeName == "":
		return nil, wording.Errorf("{--zone-label} needs the name of the Kubernetes node in the variable NODE_NAME")
	}
	var err error
	p.api, err = newAPI(env, serviceAccountDir)
	return p, err
}

// ordinal returns the number at the end of a pod's name, or -1 if the pod doesn't belong
// to the given StatefulSet.
func ordinal(set, name string) int {
	n, err := strconv.Atoi(strings.TrimPrefix(name, set+"-"))
	if err != nil || n < 0 || name != set+"-"+strconv.Itoa(n) {
		return -1
	}
	return n
}

// Settings are the values from Kubernetes with which a node is started.
type Settings struct {
	ordinals            // zero if the API was unavailable
	clusterID    string // "" before the founding, or if the API was unavailable
	joinToken    string
	clusterToken string // "" unless Pod.ClusterTokenCopy is set
	zone         string
}

// Prepare waits until the node may start, and returns its settings. It returns false
// if ctx ends first.
func (p *Pod) Prepare(ctx context.Context) (Settings, bool) {
	for start := time.Now(); ; {
		s, err := p.readSettings(ctx)
		switch {
		case ctx.Err() != nil:
			return Settings{}, false
		case err != nil:
			if local, ok := p.localSettings(); ok && time.Since(start) >= startTime {
				p.log.Warn("starting without the Kubernetes API: this node founds no cluster and can't look up its zone", "err", err)
				return local, true
			}
			p.log.Warn("waiting for the Kubernetes API", "err", err)
		case s.contains(ordinal(p.set, p.base.Name)):
			if s.clusterID != "" {
				p.log.Info("the cluster was founded before, so this node founds none", "cluster_id", s.clusterID, "secret", p.secretName())
			}
			return s, true
		default:
			p.log.Info("not starting, because the StatefulSet no longer includes this pod", "replicas", s.replicas, "first", s.start)
		}
		_ = wait.Sleep(ctx, pollInterval)
	}
}

// localSettings returns the settings known without the Kubernetes API, and whether the node can start with them.
func (p *Pod) localSettings() (Settings, bool) {
	s := Settings{joinToken: p.localJoinToken(), clusterToken: p.localClusterToken(), zone: p.base.Zone}
	if p.ClusterTokenCopy != "" {
		return s, s.clusterToken != ""
	}
	return s, s.joinToken != "" || p.base.Token != ""
}

func (p *Pod) readSettings(ctx context.Context) (s Settings, err error) {
	s, _ = p.localSettings()
	if s.ordinals, err = p.api.ordinals(ctx, p.set); err != nil {
		return s, err
	}
	if s, err = p.fillSecret(ctx, "", s); err != nil {
		return s, err
	}
	if s.zone == "" && p.zoneLabel != "" {
		s.zone, err = p.api.nodeLabel(ctx, p.nodeName, p.zoneLabel)
	}
	return s, err
}

// Config returns the node's configuration, which lists all pods as initial members. Two pods may read different replica
// counts, and so get different lists. They still can't create two clusters: every list includes the first pod, which
// takes part in creating only one.
func (p *Pod) Config(s Settings) muster.Config {
	cfg := p.base
	cfg.JoinToken, cfg.Zone = s.joinToken, s.zone
	cfg.Token = cmp.Or(s.clusterToken, cfg.Token)
	cfg.JoinOnly = s.clusterID != "" || s.replicas == 0
	cfg.Single = !cfg.JoinOnly && s.replicas == 1
	if !cfg.Single {
		for i := range max(s.replicas, 1) {
			cfg.Seeds = append(cfg.Seeds, p.set+"-"+strconv.Itoa(s.start+i)+p.addrSuffix)
		}
	}
	return cfg
}

// SetDataAside renames the data directory of a member that was removed, so that the pod can
// join as a new member. The directory may be the last copy of the data, so [Pod.Run] deletes
// it only after the pod has joined the same cluster, and only if that cluster has not been
// re-formed by `muster recover` since.
func (p *Pod) SetDataAside() error {
	old, err := muster.Inspect(p.base.DataDir)
	if err != nil {
		return err
	}
	aside := p.asideDir(old.ClusterID, old.Generation)
	// The directory may still hold the data from an earlier removal of this pod. That is safe to delete, because the
	// pod has rejoined the same cluster since then.
	if err := os.RemoveAll(aside); err != nil {
		return err
	}
	if err := os.Rename(p.base.DataDir, aside); err != nil {
		return err
	}
	p.log.Info("joining as a new member; the data of the removed member is kept until this pod is in the same cluster again", "dir", aside)
	return fsys.SyncDir(fsys.OS, filepath.Dir(aside))
}

// asideDir returns where a member's data is moved after the member has been removed from the given cluster.
func (p *Pod) asideDir(id cluster.ClusterID, generation uint64) string {
	return fmt.Sprintf("%s.removed-%s-%d", filepath.Clean(p.base.DataDir), id, generation)
}
