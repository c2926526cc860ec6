package recovery

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
	"strings"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wording"
)

// Founder describes the node whose data directory [Restore] creates, and its new cluster.
type Founder struct {
	FS      fsys.FS // nil: fsys.OS
	Name    string  // of the member; it must be started with the same name. Default: the host name
	Cluster string  // name of the new cluster. Default: the name in the snapshot file, or "muster"
	Source  string  // identifies the content of the backup; "": the files that the callback writes do
	// Seeds lists the peer addresses of all nodes in the new cluster. The node uses them if it is started with neither
	// seeds nor discovery. It then won't found a cluster alone.
	Seeds []string
}

// Content describes the state machine's files that the callback of [Restore] has written.
type Content struct {
	Index      uint64           // the applied index; at least 2
	Features   cluster.Features // that the new cluster requires
	Safeguards cluster.Safeguards
	Term       uint64 // see [member.Restored]
	Origin     replicated.Origin
	Source     string // if not empty, it replaces Founder.Source
}

// check validates f for a restore to dir, and fills in the default name. Errors match ErrConfig.
func (f *Founder) check(dir string) error {
	var faults []error
	fault := func(format string, args ...any) { faults = append(faults, wording.Errorf(format, args...)) }
	if dir == "" {
		fault("no directory to restore to")
	}
	if f.Name == "" {
		var err error
		if f.Name, err = os.Hostname(); err != nil {
			fault("this machine has no host name; set {restore --name}: %w", err)
		}
	}
	setting.CheckText(fault, "{restore --name}", f.Name, setting.MaxName)
	setting.CheckText(fault, "{restore --cluster}", f.Cluster, setting.MaxName)
	for _, seed := range f.Seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			fault("{restore --seeds}: %w", err)
		}
	}
	if len(faults) > 0 {
		return fmt.Errorf("%w: %w", member.ErrConfig, errors.Join(faults...))
	}
	return nil
}

// Restored is the result of [Restore]. It is converted to muster.Restoration, which documents the fields.
type Restored struct {
	Dir, Name string
	ID        cluster.NodeID
	Cluster   string
	ClusterID cluster.ClusterID
	Index     uint64
	Backup    string
	Doubt     string
}

// Restore creates a data directory from a backup, for a founder of a new cluster. The callback must write the state
// machine's files into an empty directory, and describe them.
//
// The cluster gets a new ID, so members of the original cluster are refused. Other nodes are restored from the same
// backup, or join with empty data directories; see [member.Restored].
//
// dir must be empty or missing. No node can start from it until Restore succeeds, at which point it is durable. Errors:
// ErrData, ErrDisk, ErrConfig, and those of the callback.
func Restore(dir string, opt Founder, write func(dir string) (Content, error)) (Restored, error) {
	opt.Cluster = cmp.Or(opt.Cluster, "muster")
	if err := opt.check(dir); err != nil {
		return Restored{}, err
	}
	out, err := assemble(dir, opt, func(files string) (Content, error) {
		c, err := write(files)
		c.Safeguards.OtherKeyrings = trust.Related(c.Safeguards.Keyring, c.Safeguards.OtherKeyrings)
		return c, err
	})
	return out, Classify(err)
}

// assemble implements [Restore] for valid options.
func assemble(dir string, opt Founder, write func(dir string) (Content, error)) (Restored, error) {
	out := Restored{Dir: dir, Name: opt.Name, Cluster: opt.Cluster}
	err := datadir.Assemble(dir, datadir.Options{FS: opt.FS, Name: opt.Name}, func(d *datadir.Dir) error {
		// 1. Create the genesis record, which names this node as the only member. Each restore gets a new cluster ID,
		// so no member of the original cluster takes the restored log for its own.
		inc := d.Identity().Incarnation
		self := wire.Identity{Incarnation: inc, NodeID: inc.NodeID(), Name: opt.Name}
		nonce := make([]byte, 16)
		_, _ = rand.Read(nonce) // never fails
		raw := wire.Genesis{Protocol: wire.GenesisProtocol, Cluster: opt.Cluster, Founders: []wire.Identity{self}, Nonce: nonce}.Encode()
		out.ID, out.ClusterID = self.NodeID, wire.GenesisID(raw)
		meta, err := member.GenesisMeta(raw, out.ClusterID)
		if err != nil {
			return err
		}

		// 2. Let the callback write the files of the first snapshot.
		snapshots, err := snapshot.Open(d.SnapshotPath(), d.FS())
		if err != nil {
			return fmt.Errorf("open snapshots: %w", err)
		}
		draft, err := snapshots.Draft()
		if err != nil {
			return err
		}
		defer draft.Abort()
		c, err := write(draft.Dir())
		switch {
		case err != nil:
			return err
		case c.Index <= member.GenesisIndex:
			return fmt.Errorf("the snapshot has index %d, but a snapshot with data has an index of at least 2", c.Index)
		}

		// 3. Commit the snapshot with the old cluster's safeguards, and the features that these need.
		kept := c.Safeguards
		if err := checkSafeguards(kept); err != nil {
			return fmt.Errorf("the safeguards of the old cluster are invalid: %w", err)
		}
		for _, key := range cluster.PolicyKeys() {
			if kept.Policy.Get(key) != "" {
				c.Features = wire.WithFeatures(c.Features, wire.SettingFeatures[key])
			}
		}
		all := &meta.Membership
		meta.Index, all.Features, all.Policy, all.Size = c.Index, c.Features, kept.Policy, kept.Voters
		snap, err := draft.Commit(meta)
		if err != nil {
			return err
		}

		// 4. Begin the log after the snapshot.
		log, err := raftlog.Open(d.LogPath(), raftlog.Options{FS: d.FS()})
		if err != nil {
			return fmt.Errorf("open log: %w", err)
		}
		err = member.BeginLog(log, c.Index, meta.Term, &raftpb.HardState{Term: new(meta.Term), Commit: new(c.Index)})
		if err = cmp.Or(err, log.Close()); err != nil {
			return fmt.Errorf("begin the log: %w", err)
		}

		// 5. Save the keyring and the state.
		if kept.Keyring != "" {
			// This is the field Restored of trust.Stored. Only the started node has a token that opens the keyrings.
			keyrings := map[string][]string{"restored": append([]string{kept.Keyring}, kept.OtherKeyrings...)}
			if err := d.SaveKeyring(keyrings); err != nil {
				return err
			}
		}
		out.Index = snap.Index
		if out.Backup, err = member.BackupID(snap, cmp.Or(c.Source, opt.Source), kept); err != nil {
			return err
		}
		return d.SaveState(member.State{
			Stage: wire.InCluster, Genesis: raw, ClusterID: out.ClusterID, Founded: true, Backup: out.Backup,
			Restored: &member.Restored{
				Genesis: raw, Seeds: opt.Seeds, Term: c.Term, Origin: c.Origin,
				Safeguards: kept.Voters > 0, Keyring: kept.Keyring != "",
			},
			Begun:    true,
			Features: snap.Membership.Features,
		})
	})
	return out, err
}

// RestoreFrom is like [Restore] for a snapshot file that [snapshot.Snapshot.Save] has written. It
// takes the required features and the safeguards from the backup, and the name of the cluster too if opt has none.
// It also returns [snapshot.ErrBadBackup] and the errors of r.
func RestoreFrom(dir string, opt Founder, r io.Reader) (out Restored, err error) {
	if err := opt.check(dir); err != nil {
		return Restored{}, err
	}
	if _, err := datadir.MarkIncomplete(cmp.Or(opt.FS, fsys.OS), dir, false); err != nil {
		return Restored{}, Classify(err)
	}
	err = snapshot.UseSaved(r, func(b *snapshot.Saved) error {
		out, err = restoreSaved(dir, opt, b)
		return err
	})
	if err != nil {
		return Restored{}, Classify(err)
	}
	return out, nil
}

func restoreSaved(dir string, opt Founder, b *snapshot.Saved) (Restored, error) {
	if b.Index <= member.GenesisIndex || b.Index > maxRestoredIndex {
		return Restored{}, fmt.Errorf("%w: it has the index %d", snapshot.ErrBadBackup, b.Index)
	}
	if b.Term > maxRestoredIndex {
		return Restored{}, fmt.Errorf("%w: it has the term %d", snapshot.ErrBadBackup, b.Term)
	}
	kept := cmp.Or(b.Safeguards, new(membership.Safeguards(&b.Membership)))
	c := Content{Index: b.Index, Features: b.Membership.Features, Safeguards: *kept, Term: b.Term}
	opt.Cluster = cmp.Or(opt.Cluster, b.Membership.Cluster)
	out, err := assemble(dir, opt, func(files string) (Content, error) { return c, b.Extract(cmp.Or(opt.FS, fsys.OS), files) })
	out.Doubt = strings.Join(b.Doubt, "\n")
	return out, err
}

// maxRestoredIndex is the highest index or term accepted in a backup, so that the restored log has room to grow.
const maxRestoredIndex = 1 << 62

// checkSafeguards returns an error if s is neither zero nor a possible result of private.Node.Safeguards.
func checkSafeguards(s cluster.Safeguards) error {
	if s.Voters < 0 || s.Voters == 0 && (s.Keyring != "" || !reflect.ValueOf(s.Policy).IsZero()) {
		return fmt.Errorf("the number of voters is %d", s.Voters)
	}
	return s.Policy.Validate()
}
