package hashicorp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp/internal/store"
)

// ExportOptions configures [Export]. Only TempDir is optional.
type ExportOptions struct {
	// The new, empty stores that the member then passes to raft.NewRaft.
	LogStore      raft.LogStore
	StableStore   raft.StableStore
	SnapshotStore raft.SnapshotStore

	// Configuration lists the servers of the new cluster. It must be equal for all members.
	Configuration raft.Configuration

	// TempDir is where the snapshot file is unpacked. Default: os.TempDir().
	TempDir string
}

// Export initializes one member of a new hashicorp/raft cluster from a snapshot of a [Machine], as written by
// Node.Backup or `muster snapshot save`. The file may be compressed or in an archive. Call Export instead of
// raft.BootstrapCluster on every member, with the same file. Indexes and terms continue from the snapshot's last command.
//
// After an error or a crash, call Export again. Errors: raft.ErrCantBootstrap if the stores have entries or snapshots,
// muster.ErrConfig, muster.ErrBadBackup, and errors from the stores.
func Export(ctx context.Context, backup io.Reader, opt ExportOptions) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("export to hashicorp/raft: %w", err)
		}
	}()
	if err := opt.check(); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(opt.TempDir, "muster-export-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if _, err := muster.RestoreFrom(dir, muster.RestoreOptions{Name: "export"}, contextReader{ctx, backup}); err != nil {
		return err
	}
	unpacked, err := muster.OpenRemains(ctx, dir)
	if err != nil {
		return err
	}
	defer unpacked.Close()
	s := unpacked.Snapshots[0]
	return readCheckpoint(s.Dir, s.Index, func(c checkpoint) error { return opt.write(ctx, c) })
}

func (opt ExportOptions) check() error {
	if opt.LogStore == nil || opt.StableStore == nil || opt.SnapshotStore == nil {
		return fmt.Errorf("%w: ExportOptions needs all three stores", muster.ErrConfig)
	}
	// Validate the configuration by bootstrapping a scratch store, since hashicorp/raft exports no other check.
	cfg, scratch := raft.DefaultConfig(), raft.NewInmemStore()
	cfg.LocalID = "export"
	if err := raft.BootstrapCluster(cfg, scratch, scratch, raft.NewInmemSnapshotStore(), nil, opt.Configuration); err != nil {
		return fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	// Check that the stores are unused. Skip the stable store, where an interrupted export may have written a term.
	used, err := raft.HasExistingState(opt.LogStore, raft.NewInmemStore(), opt.SnapshotStore)
	if used {
		return fmt.Errorf("the stores are not empty: %w", raft.ErrCantBootstrap)
	}
	return err
}

func (opt ExportOptions) write(ctx context.Context, c checkpoint) error {
	if c.SnapshotSize != onlySnapshot {
		return errors.New("the backup has only the imported data; start the old cluster on its own directories")
	}
	// Write the term before the snapshot. hashicorp/raft doesn't read its term from a snapshot, so it would start at
	// term 1, and then consider its new snapshots older than the exported snapshot.
	index, term := max(c.At.Index, 1), max(c.At.Term, 1)
	if err := opt.StableStore.SetUint64([]byte(store.TermKey), term); err != nil {
		return err
	}
	_, transport := raft.NewInmemTransport("") // only encodes addresses
	sink, err := opt.SnapshotStore.Create(1, index, term, opt.Configuration, 1, transport)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, contextReader{ctx, c.snapshot}); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
