package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// verification is the result of `muster backup verify`.
type verification struct {
	OK       bool              `json:"ok"`
	Series   string            `json:"series"`
	Checked  []string          `json:"checked"`            // what was checked, in words
	Failures []string          `json:"failures"`           // the checks that have failed
	Archived []string          `json:"archived,omitempty"` // with --from: the files that can't be checked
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

func verifyCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Read all backups back, and restore the newest moment in a scratch directory",
		Long: `Make the cluster read all files of its backups, restore the newest moment in a scratch
directory, and compare the result with its own data. The exit code is 0 only if that works,
backups are on, and they have no problem, such as an overdue backup.

The members can't decrypt backups, so of encrypted files they check only the checksums. With
--identity, the command also restores on this machine, and compares with the cluster.

With --from, the command does the work itself and needs no cluster. It fails if a file is damaged,
missing or unreadable, or if there is a gap. It can't know whether the backups are overdue.`,
	}
	source := newSource(p, cmd.Flags()).WithKeys().WithScratch()
	return sourceCommand(source, cmd, func(ctx context.Context, s *client.Session, _ []string) (err error) {
		v := &verification{Checked: []string{}, Failures: []string{}}
		st := backups.Status{OK: true}
		if source.Direct() {
			err = cmdline.Interruptible(ctx, func(ctx context.Context) error { return v.checkTarget(ctx, source) })
		} else if st, err = verifyInCluster(ctx, p, s, v); err == nil && st.On && source.Keys != nil {
			err = cmdline.Interruptible(ctx, func(ctx context.Context) error {
				return v.compareWithCluster(ctx, s, source)
			})
		}
		if errors.Is(err, archive.ErrDamaged) || errors.Is(err, archive.ErrNoRestorePoint) {
			v.failed("%v", err) // the cause is in the backups, and not on this machine
		} else if err != nil {
			return err
		}
		err = statusError(st)
		if len(v.Failures) > 0 {
			err = errors.New("the verification has failed")
		}
		v.OK = err == nil
		return cmp.Or(s.Print(v, func(w io.Writer) {
			v.print(w, st)
			if st.On && len(st.Settings.Recipients) > 0 && source.Keys == nil {
				fmt.Fprintln(w, "\nTo test a restore on this machine, run: muster backup verify --identity KEYFILE")
			}
		}), err)
	})
}

func (v *verification) print(w io.Writer, st backups.Status) {
	if v.Series != "" {
		cmdline.Field(w, "series", "%s", v.Series)
	}
	for _, text := range v.Checked {
		cmdline.Field(w, "checked", "%s", text)
	}
	if len(v.Archived) > 0 {
		cmdline.Field(w, "not checked", "%s that the bucket has archived, such as %s",
			units.Count(len(v.Archived), "file"), v.Archived[0])
	}
	for _, text := range v.Failures {
		cmdline.Field(w, "FAILED", "%s", text)
	}
	printProblems(w, st)
	if len(v.Windows) > 0 {
		fmt.Fprintln(w)
		printWindows(w, v.Windows)
	}
}

// verifyInCluster asks the cluster to verify its backups, if they are enabled, and returns the backup status.
func verifyInCluster(ctx context.Context, p *cmdline.Process, s *client.Session, v *verification) (backups.Status, error) {
	st, err := s.BackupStatus(ctx)
	v.Problems = st.Problems
	if err != nil || !st.On {
		return st, err
	}
	request, err := s.WithTimeout(ctx, s.Backups().Verify)
	if err != nil && st.ReadOnly {
		err = cmdline.WithHint(err, "While the cluster can't write, use `muster backup verify --from TARGET`.")
	}
	if err != nil {
		return st, err
	}
	if st, err = awaitJob(ctx, p, s, request, func(st backups.Status) backups.Job { return st.VerifyJob }); err != nil {
		return st, err
	}
	v.Series, v.Problems = st.Series, st.Problems
	if st.VerifyJob.Error != "" {
		v.failed("%s", st.VerifyJob.Error)
	} else {
		v.passed("%s", st.VerifyJob.Result)
	}
	return st, nil
}

func (v *verification) noteRestored(r archive.Verified) {
	r.Series = v.Series
	v.Restored = &r
	v.passed("revision %d of %s was restored on this machine, and has %s",
		r.Revision, cmdline.TimeWithUTC(r.Time.Local()), units.Count(int(r.Keys), "key"))
	for _, damage := range r.Skipped {
		v.failed("%s", damage)
	}
}

// compareWithCluster restores the newest backed-up state on this machine, and compares its hash with the cluster's. The
// hashes are not comparable if the cluster has compacted its history since. In that case it restores the newest full
// backup instead, and checks the hash that was recorded with that backup.
func (v *verification) compareWithCluster(ctx context.Context, s *client.Session, b *Source) error {
	if err := b.Open(ctx, s); err != nil {
		return err
	}
	restored, err := b.Verify(ctx, archive.Moment{})
	if err != nil {
		return err
	}
	v.noteRestored(restored)
	hash, err := clusterHash(ctx, s, restored.Revision)
	switch compacted := errors.Is(err, rpctypes.ErrGRPCCompacted); {
	case err != nil && !compacted:
		return err
	case compacted, max(hash.Compacted, 0) != max(restored.Hash.Compacted, 0):
		full := b.Series.Fulls[len(b.Series.Fulls)-1]
		if _, err := b.Verify(ctx, archive.Moment{Seq: full.To.Seq}); err != nil {
			return err
		}
		v.passed("the cluster has compacted its history since, so instead the full backup of revision %d was restored; "+
			"its hash is the one that the cluster recorded for it", full.Revision)
	case hash.Sum != restored.Hash.Sum:
		v.failed("at revision %d, the restored keys have the hash %08x, but the cluster has %08x",
			restored.Revision, restored.Hash.Sum, hash.Sum)
	default:
		v.passed("the restored keys and their history have the cluster's hash at that revision, %08x", hash.Sum)
	}
	return nil
}

// clusterHash returns a member's hash of a revision. --timeout doesn't apply, because the member reads all its keys.
func clusterHash(ctx context.Context, s *client.Session, revision int64) (kv.KeysHash, error) {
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
