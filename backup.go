package muster

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// ErrBadBackup means that the input of [RestoreFrom] is truncated or damaged, or was not written
// by [Node.Backup]. It is also returned for an unsupported compression, and for an archive with several snapshots.
var ErrBadBackup = snapshot.ErrBadBackup

// BackupInfo describes a snapshot file that [Node.Backup] has written.
type BackupInfo struct {
	Index      uint64 `json:"index"`       // of the last log entry that the file contains
	Size       int64  `json:"size"`        // in bytes
	AppVersion int    `json:"app_version"` // that a program needs to use the file; see [Node.RequireVersion]
	// Doubt describes what a file of [Node.ForceBackup] may lack, one line for each cause. It is "" for a good file.
	Doubt string `json:"doubt,omitempty"`
}

// Backup writes a snapshot file of the state machine to w, for [RestoreFrom]. That is a single copy, unlike the
// backups that the server keeps by itself. The file contains every command that was committed before the call.
// Any member with data that reaches a quorum can write it, and several calls may run at the same time.
// The file also has the cluster's [cluster.Safeguards].
//
// The member takes a snapshot, unless its last one is new enough, verifies it, and copies its
// files to w. A slow w delays nothing else, but keeps that snapshot on disk. The file has
// checksums; it is neither compressed nor encrypted. Backup doesn't flush, sync or close w.
//
// Backup returns when ctx ends or the node stops, even if w blocks. It then sets the write
// deadline of a blocked w that has a method SetWriteDeadline. Otherwise that one call of Write
// continues after Backup has returned, and the caller should end it by closing w.
//
// After an error, discard what was written. Errors: those of w and of [Node.ReadIndex], ErrDiskFull
// if there is no space for a snapshot, ErrData if the snapshot is damaged while it is copied, and
// ErrRefused if the file would be doubtful for another cause than a missing quorum; see [Node.ForceBackup].
// Like [Node.TakeSnapshot], Backup returns [statemachine.ErrUnsavable] after two failed attempts.
func (n *Node) Backup(ctx context.Context, w io.Writer) (BackupInfo, error) {
	return n.backup(ctx, w, false)
}

// ForceBackup is like [Node.Backup], but also writes a doubtful file: if no quorum confirms within five seconds that
// this member is up to date, if the members' states or logs differ, in a duplicate cluster, and while the cluster has
// fewer copies than min-copies. The file has the commands that this member knows to be committed.
//
// BackupInfo.Doubt describes what the file may lack. The file records that, and [RestoreFrom] repeats it.
func (n *Node) ForceBackup(ctx context.Context, w io.Writer) (BackupInfo, error) {
	return n.backup(ctx, w, true)
}

func (n *Node) backup(ctx context.Context, w io.Writer, force bool) (BackupInfo, error) {
	if err := n.node().CheckHasData(); err != nil {
		return BackupInfo{}, err
	}
	saved, err := n.node().Backup(ctx, w, force)
	switch {
	case errors.Is(err, snapshot.ErrDamaged):
		return BackupInfo{}, recovery.Classify(err)
	case err != nil: // not classified: a full disk behind w is no ErrDisk of this node
		return BackupInfo{}, n.Explain(err)
	}
	return BackupInfo{
		Index:      saved.Index,
		Size:       saved.Size,
		AppVersion: saved.Membership.Features.AppVersion(),
		Doubt:      strings.Join(saved.Doubt, "\n"),
	}, nil
}
