package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/service/backups"
	"github.com/musterhq/muster/kv"
)

// verification is the result of `muster backup verify`.
type verification struct {
	OK       bool              `json:"ok"`
	Series   string            `json:"series"`
	Checked  []string          `json:"checked"`  // what was checked, in words
	Failures []string          `json:"failures"` // the checks that have failed
	Problems []backups.Problem `json:"problems,omitempty"`
	Restored *archive.Verified `json:"restored,omitempty"` // on this machine
	Windows  []archive.Window  `json:"windows,omitempty"`  // with --from; without the damaged files
}

func (v *verification) passed(format string, args ...any) {
	v.Checked = append(v.Checked, fmt.Sprintf(format, args...))
}

func (v *verification) failed(format string, args ...any) {
	v.Failures = append(v.Failures, fmt.Sprintf(format, args...))
}

func (a *app) backupVerifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Read all backups back, and restore the newest moment in a scratch directory",
		Long: `Make the cluster read all files of its backups, restore the newest moment in a scratch
directory, and compare the result with its own data. The exit code is 0 only if that works,
backups are on, and they have no problem, such as an overdue backup.

The members can't decrypt backups, so of encrypted files they check only the checksums. With
--identity, the command also restores on this machine, and compares with the cluster.

With --from, the command does the work itself and needs no cluster. It shows the gaps, but
can't know whether the backups are overdue.`,
		Args: noArgs,
	}
	source := a.newBackupSource(cmd.Flags()).withKeys().withScratch()
	return a.longBackupCommand(cmd, func(ctx context.Context, s *session, _ []string) (err error) {
		s.local = source.direct()
		if err := source.parse(); err != nil {
			return err
		}
		defer source.close()
		v := &verification{Checked: []string{}, Failures: []string{}}
		st := backups.Status{OK: true}
		if source.direct() {
			err = interruptible(ctx, func(ctx context.Context) error { return v.checkTarget(ctx, source) })
		} else if st, err = a.verifyInCluster(ctx, s, v); err == nil && st.On && source.keys != nil {
			err = interruptible(ctx, func(ctx context.Context) error { return v.compareWithCluster(ctx, s, source) })
		}
		if err != nil {
			return err
		}
		if err = backupError(st); len(v.Failures) > 0 {
			err = errors.New("the verification has failed")
		}
		v.OK = err == nil
		return cmp.Or(s.print(v, func(w io.Writer) {
			v.print(w, st)
			if st.On && len(st.Settings.Recipients) > 0 && source.keys == nil {
				fmt.Fprintln(w, "\nTo test a restore on this machine, run: muster backup verify --identity KEYFILE")
			}
		}), err)
	})
}

func (v *verification) print(w io.Writer, st backups.Status) {
	if v.Series != "" {
		printField(w, "series", "%s", v.Series)
	}
	for _, text := range v.Checked {
		printField(w, "checked", "%s", text)
	}
	for _, text := range v.Failures {
		printField(w, "FAILED", "%s", text)
	}
	printBackupProblems(w, st)
	if len(v.Windows) > 0 {
		fmt.Fprintln(w)
		printWindows(w, v.Windows)
	}
}

// verifyInCluster runs the cluster's own verification, unless backups are off, and returns the status after it.
func (a *app) verifyInCluster(ctx context.Context, s *session, v *verification) (backups.Status, error) {
	st, err := s.backupStatus(ctx)
	if v.Problems = st.Problems; err != nil || !st.On {
		return st, err
	}
	limited, cancel := s.Timeout(ctx)
	defer cancel()
	request, err := s.backups().Verify(limited)
	if err != nil {
		return st, err
	}
	if st, err = a.awaitBackupJob(ctx, s, request, func(st backups.Status) backups.Job { return st.VerifyJob }); err != nil {
		return st, err
	}
	if v.Series, v.Problems = st.Series, st.Problems; st.VerifyJob.Error != "" {
		v.failed("%s", st.VerifyJob.Error)
	} else {
		v.passed("%s", st.VerifyJob.Result)
	}
	return st, nil
}

// checkTarget reads every file of the series, and restores the newest moment that the intact files cover.
func (v *verification) checkTarget(ctx context.Context, b *backupSource) error {
	if err := b.open(ctx, nil); err != nil {
		return err
	}
	files, progress := slices.Concat(b.series.Fulls, b.series.Changes), b.app.newStepProgress()
	damaged, intact, deleted := map[string]bool{}, 0, false
	for i, f := range files {
		progress("checking file %d of %d", i+1, len(files))
		switch _, err := archive.Check(ctx, b.target, f); {
		case err == nil:
			intact++
		case errors.Is(err, fs.ErrNotExist): // a running cluster deletes the files that it no longer needs
			deleted = true
		case errors.Is(err, archive.ErrDamaged):
			damaged[f.Name] = true
			v.failed("%v", err)
		default:
			return err
		}
	}
	if deleted {
		if err := b.relist(ctx); err != nil {
			return err
		}
	}
	v.passed("%s with the right checksum", event.Count(intact, "file"))
	b.series = b.series.Without(func(name string) bool { return damaged[name] })
	v.Series, v.Windows = b.name, b.series.Windows()
	if len(v.Windows) == 0 {
		v.failed("nothing can be restored: there is no intact full backup")
		return nil
	}
	gaps := 0
	for _, w := range v.Windows[:len(v.Windows)-1] {
		if !w.OnlyFull {
			gaps++
		}
	}
	if gaps > 0 {
		v.passed("the backups have %s, whose moments can't be restored", event.Count(gaps, "gap"))
	}
	restored, err := b.verify(ctx, archive.Moment{})
	switch {
	case errors.Is(err, archive.ErrNoKey) && b.keys == nil:
		v.passed("only checksums, because the backups are encrypted; with --identity FILE, they are restored too")
	case isUnrestorable(err):
		v.failed("%v", err)
	case err != nil:
		return err
	default:
		v.noteRestored(restored)
	}
	return nil
}

// isUnrestorable reports whether a restore has failed because of the backups, and not because of this machine.
func isUnrestorable(err error) bool {
	return errors.Is(err, archive.ErrDamaged) || errors.Is(err, archive.ErrNoRestorePoint)
}

func (v *verification) noteRestored(r archive.Verified) {
	r.Series = v.Series
	v.Restored = &r
	v.passed("revision %d of %s was restored on this machine, and has %s",
		r.Revision, withZones(r.Time.Local()), event.Count(int(r.Keys), "key"))
	for _, damage := range r.Skipped {
		v.failed("%s", damage)
	}
}

// verify restores a moment in a scratch directory.
func (b *backupSource) verify(ctx context.Context, at archive.Moment) (v archive.Verified, err error) {
	err = b.inScratch(func(scratch string) error {
		return b.read(ctx, func(opt archive.ReadOptions) (err error) {
			v, err = archive.Verify(ctx, b.target, b.series, at, scratch, opt)
			return err
		})
	})
	return v, err
}

// compareWithCluster restores the newest moment on this machine, and compares it with the cluster. If the
// cluster has compacted its history since, it compares the newest full backup with its recorded hash.
func (v *verification) compareWithCluster(ctx context.Context, s *session, b *backupSource) error {
	err := v.compareHashes(ctx, s, b)
	if isUnrestorable(err) {
		v.failed("%v", err)
		return nil
	}
	return err
}

func (v *verification) compareHashes(ctx context.Context, s *session, b *backupSource) error {
	if err := b.open(ctx, s); err != nil {
		return err
	}
	restored, err := b.verify(ctx, archive.Moment{})
	if err != nil {
		return err
	}
	v.noteRestored(restored)
	hash, err := clusterHash(ctx, s, restored.Revision)
	switch compacted := errors.Is(err, rpctypes.ErrGRPCCompacted); {
	case err != nil && !compacted:
		return err
	case compacted, max(hash.Compacted, 0) != max(restored.Hash.Compacted, 0):
		full := b.series.Fulls[len(b.series.Fulls)-1]
		if _, err := b.verify(ctx, archive.Moment{Seq: full.To.Seq}); err != nil {
			return err
		}
		v.passed("the cluster has compacted its history since, so instead the full backup of revision %d was restored; "+
			"its hash is the one that the cluster recorded for it", full.Revision)
	case hash.Sum != restored.Hash.Sum:
		v.failed("at revision %d, the restored keys have the hash %08x, but the cluster has %08x", restored.Revision, restored.Hash.Sum, hash.Sum)
	default:
		v.passed("the restored keys and their history have the cluster's hash at that revision, %08x", hash.Sum)
	}
	return nil
}

// clusterHash returns a member's hash of a revision. --timeout doesn't apply, because the member reads all its keys.
func clusterHash(ctx context.Context, s *session, revision int64) (kv.KeysHash, error) {
	conn, err := s.Dial(ctx)
	if err != nil {
		return kv.KeysHash{}, err
	}
	defer conn.Close()
	// A linearizable read makes sure that the member has applied the revision.
	limited, cancel := s.Timeout(ctx)
	defer cancel()
	if _, err := pb.NewKVClient(conn).Range(limited, &pb.RangeRequest{Key: []byte{0}, CountOnly: true}); err != nil {
		return kv.KeysHash{}, client.ReadError(err)
	}
	resp, err := pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
	if err != nil {
		return kv.KeysHash{}, client.ReadError(err)
	}
	return kv.KeysHash{Sum: resp.GetHash(), Revision: revision, Compacted: resp.GetCompactRevision()}, nil
}
