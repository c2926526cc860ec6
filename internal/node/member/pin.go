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

func (m *Member) pinPath() string {
	if m.disk.Pin == nil {
		return ""
	}
	return m.disk.Pin.Path()
}

// loadPin reads the pin file, which names the node's cluster. If the node is a member
// and the file is missing, loadPin creates the file.
func (m *Member) loadPin() error {
	if m.disk.Pin == nil {
		return nil
	}
	found, err := m.disk.Pin.LoadPin(&m.pin)
	path, inCluster := m.disk.Pin.Path(), m.state.Stage == wire.InCluster
	switch {
	case err != nil:
		return err
	case found && m.pin.Cluster != m.cfg.Cluster:
		return wording.Errorf("%w: %s is for a cluster named %q, but this node was started for %q; correct {--cluster} or {--pin-file}",
			ErrPin, path, m.pin.Cluster, m.cfg.Cluster)
	case found && m.pin.ClusterID.IsZero():
		return fmt.Errorf("%w: %s names no cluster; restore the file, or delete it if the node's cluster no longer exists", ErrPin, path)
	case found && inCluster && m.pin.ClusterID != m.state.ClusterID:
		return fmt.Errorf("%w: %s says that this node is in cluster %s, but its data directory says %s; "+
			"one of the two belongs to another node. Give each node its own, or delete the pin if the data directory is right",
			ErrPin, path, m.pin.ClusterID, m.state.ClusterID)
	case !found && inCluster:
		return m.savePin(m.state.ClusterID)
	}
	return nil
}

func (m *Member) savePin(id cluster.ClusterID) error {
	next := Pin{Cluster: m.cfg.Cluster, ClusterID: id}
	if m.disk.Pin == nil || m.pin == next {
		return nil
	}
	if err := m.disk.Pin.SavePin(next); err != nil {
		return err
	}
	m.pin = next
	return nil
}

// savePinFirst saves the pin, which names the node's cluster, before the caller saves the state
// that makes the node a member. If saving fails, it stops the node and returns false.
//
// After a crash between the two writes, the node has a pin but is in no cluster. It
// then resumes from the founding proposal that it had accepted. A sole founder skips
// the Accept round, so savePinFirst first saves its proposal as accepted.
func (m *Member) savePinFirst(next State) bool {
	if m.disk.Pin == nil {
		return true
	}
	if next.Founded && m.state.Stage != wire.Accepted {
		own := next
		own.Stage, own.Founded, own.ClusterID = wire.Accepted, false, cluster.ClusterID{}
		own.Accepted = wire.Ballot{Counter: own.Promised.Counter + 1, Node: m.cfg.Self.Incarnation}
		own.Promised = own.Accepted
		if !m.save(own) {
			return false
		}
	}
	if err := m.savePin(next.ClusterID); err != nil {
		m.fail(err)
		return false
	}
	return true
}
