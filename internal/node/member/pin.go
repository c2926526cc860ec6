package member

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wording"
)

// ErrPin means that the pin file, which names the node's cluster, contradicts the data
// directory or the configuration.
var ErrPin = errors.New("pin refused")

// Pin is the content of the pin file, which names a node's cluster. The file is outside the data directory, so a node
// that has lost its disk doesn't found a second cluster.
type Pin struct {
	Cluster   string            `json:"cluster"` // name of the cluster
	ClusterID cluster.ClusterID `json:"cluster_id"`
}

// pinFile reads and writes the file that holds the node's [Pin]. It does nothing if no such file is configured.
type pinFile struct {
	*shared
	saved Pin // zero if there is no file
}

func (p *pinFile) path() string {
	if p.disk.Pin == nil {
		return ""
	}
	return p.disk.Pin.Path()
}

// load reads the pin file, which names the node's cluster. If the node is a member
// and the file is missing, load creates the file.
func (p *pinFile) load() error {
	if err := p.read(); err != nil || p.state.Stage != wire.InCluster {
		return err
	}
	return p.write(p.state.ClusterID)
}

// read reads the pin file, and returns an error if it contradicts the data directory or the configuration.
func (p *pinFile) read() error {
	if p.disk.Pin == nil {
		return nil
	}
	found, err := p.disk.Pin.LoadPin(&p.saved)
	path, inCluster := p.disk.Pin.Path(), p.state.Stage == wire.InCluster
	switch {
	case err != nil:
		return err
	case found && p.saved.Cluster != p.cfg.Cluster:
		return wording.Errorf("%w: %s is for a cluster named %q, but this node was started for %q; correct {--cluster} or {--pin-file}",
			ErrPin, path, p.saved.Cluster, p.cfg.Cluster)
	case found && p.saved.ClusterID.IsZero():
		return fmt.Errorf("%w: %s names no cluster; restore the file, or delete it if the node's cluster no longer exists", ErrPin, path)
	case found && inCluster && p.saved.ClusterID != p.state.ClusterID:
		return fmt.Errorf("%w: %s says that this node is in cluster %s, but its data directory says %s; "+
			"one of the two belongs to another node. Give each node its own, or delete the pin if the data directory is right",
			ErrPin, path, p.saved.ClusterID, p.state.ClusterID)
	}
	return nil
}

func (p *pinFile) write(id cluster.ClusterID) error {
	next := Pin{Cluster: p.cfg.Cluster, ClusterID: id}
	if p.disk.Pin == nil || p.saved == next {
		return nil
	}
	if err := p.disk.Pin.SavePin(next); err != nil {
		return err
	}
	p.saved = next
	return nil
}

// writeBefore saves the pin, which names the node's cluster, before the caller saves the state
// that makes the node a member. If saving fails, it stops the node and returns false.
//
// After a crash between the two writes, the node has a pin but is in no cluster. It
// then resumes from the founding proposal that it had accepted. A sole founder skips
// the Accept round, so writeBefore first saves its proposal as accepted.
func (p *pinFile) writeBefore(next State) bool {
	if p.disk.Pin == nil {
		return true
	}
	if next.Founded && p.state.Stage != wire.Accepted {
		own := next
		own.Stage, own.Founded, own.ClusterID = wire.Accepted, false, cluster.ClusterID{}
		own.Accepted = wire.Ballot{Counter: own.Promised.Counter + 1, Node: p.cfg.Self.Incarnation}
		own.Promised = own.Accepted
		if !p.save(own) {
			return false
		}
	}
	if err := p.write(next.ClusterID); err != nil {
		p.fail(err)
		return false
	}
	return true
}
