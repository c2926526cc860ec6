package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

func saveCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a snapshot of a running or stopped member to a new file",
		Long: `Save a snapshot of a running member to FILE. The snapshot has all writes that were
acknowledged before. The data is written to FILE.part first, and renamed when it is complete
and verified. A FILE that exists and is not empty is replaced only with --overwrite.

The command fails if the snapshot would be doubtful: for example if the member has no quorum,
is catching up, or has other data than the rest. With --allow-doubtful, it saves the snapshot
all the same, and exits with 8. The file records the doubt, and a restore repeats it.

If FILE ends in .gz, .zst, .zip, .tar, .tar.gz or .tar.zst, it gets that format. If FILE
is -, the plain snapshot goes to standard output; keep it only if the exit code is 0 or 8.

The member sorts all keys and values on its own disk, if three times their size is free.
Otherwise it reads the values one by one, which is slower and needs no space.

With --format native, the file consists of the store's own tables. It is smaller, and much
faster to save and restore. etcd can read it only after ` + "`muster snapshot convert`" + `.

If the member is a Go program that embeds the library, it must serve admin.Routes.Snapshot.
FILE then is that of Node.Backup; see docs/library/backup.md.

With --data-dir, the command reads the data directory of a stopped member instead, and
changes nothing in it. If files are damaged, it saves the newest state that is intact,
and lists the revisions, log entries and keys that are missing. It exits with 8 then, and also
if the cluster had other members, which may have later writes. If users may be lost, it needs
--allow-doubtful. It prepares the file beside FILE, where it needs up to five times the size of
all keys and values.`,
	}
	var flags formatFlags
	var stopped snapshot.SalvageOptions
	flags.add(cmd)
	overwrite := cmd.Flags().Bool("overwrite", false,
		"replace FILE if it exists, once the new snapshot is complete and verified")
	allowDoubt := cmd.Flags().Bool("allow-doubtful", false,
		"save the snapshot even if it may lack writes or have wrong data, and then exit with 8")
	dir := cmd.Flags().String("data-dir", "", "read this data directory of a stopped member, even if it is damaged")
	client.LocalWith(cmd, "data-dir")
	cmd.Flags().BoolVar(&stopped.SkipLost, "skip-lost-entries", false,
		"with --data-dir: also apply the log entries after a lost one, although their results may then differ")
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		file := args[0]
		format, err := flags.parse()
		if err = cmp.Or(err, checkOutput(p, s.Printer, file, *overwrite)); err != nil {
			return err
		}
		stopped.Format, stopped.AllowLostUsers = format, *allowDoubt
		defer p.ShowElapsed("saving")()
		switch {
		case s.Local && cmd.Flags().Changed("endpoint"):
			return cmdline.Usagef("--data-dir and --endpoint can't be used together")
		case s.Local:
			return saveStopped(context.WithoutCancel(ctx), p, s.Printer, *dir, file, stopped)
		case stopped.SkipLost:
			return cmdline.Usagef("--skip-lost-entries needs --data-dir")
		}
		d := &snapshot.Download{Format: format, AllowDoubt: *allowDoubt}
		// --timeout doesn't limit the transfer.
		return saveRunning(context.WithoutCancel(ctx), p, s, file, d, cmd.Flags().Changed("format"))
	})
}

// formatFlags are the flags that select the format of a new snapshot.
type formatFlags struct {
	name          string
	keepCompacted bool
}

func (f *formatFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.name, "format", "etcd", "format of the file: etcd, or native, which is faster but only for muster")
	cmd.Flags().BoolVar(&f.keepCompacted, "keep-compacted", false,
		"with --format native: save time by accepting that the file may contain compacted values, such as deleted secrets")
}

func (f *formatFlags) parse() (snapshot.Format, error) {
	switch {
	case f.name == "native" && f.keepCompacted:
		return snapshot.NativeWithCompacted, nil
	case f.name == "native":
		return snapshot.Native, nil
	case f.name != "etcd":
		return "", cmdline.Usagef("--format %q: want etcd or native", f.name)
	case f.keepCompacted:
		return "", cmdline.Usagef("--keep-compacted needs --format native")
	}
	return snapshot.Etcd, nil
}

// savedFile describes a snapshot that a command has written.
type savedFile struct {
	File     string   `json:"file"`
	Bytes    int64    `json:"bytes"`
	Revision int64    `json:"revision"`
	Missing  []string `json:"missing"` // not nil
}

// saveRunning runs `muster snapshot save` without --data-dir.
func saveRunning(
	ctx context.Context, p *cmdline.Process, s *client.Session, file string, d *snapshot.Download, formatGiven bool,
) error {
	var r struct {
		savedFile
		Exact   bool `json:"revision_exact"` // if false, the file may have later revisions too
		Current bool `json:"current"`
	}
	var before client.Freshness
	var after *pb.StatusResponse
	start, progress := time.Now(), p.NewProgress()
	report := func(step string, percent int) { progress("%s the snapshot: %d %%", step, percent) }
	isServer := false
	d.Accept = func() error {
		if isServer = true; !d.Checked && !before.Current {
			d.Doubt = []string{"possibly acknowledged writes: the member could not confirm that it is up to date"}
		}
		if len(d.Doubt) == 0 || d.AllowDoubt {
			return nil
		}
		return cmdline.WithHint(errors.New("nothing was saved, because the snapshot would be doubtful"),
			"Missing:\n  - "+strings.Join(d.Doubt, "\n  - ")+
				"\nDo what `muster why` says, or ask another member. To save it all the same, add --allow-doubtful.")
	}
	download := func(ctx context.Context, receive func(context.Context) (int64, error)) (err error) {
		err = s.ReadMember(ctx, func(
			ctx context.Context, member grpc.ClientConnInterface, f client.Freshness, responded func(),
		) (err error) {
			before = f
			d.Conn, d.Progress = member, func(step string, percent int) {
				responded()
				report(step, percent)
			}
			if r.Bytes, err = receive(ctx); err == nil && d.Revision == 0 { // etcd doesn't announce the revision
				ctx, cancel := s.Timeout(ctx)
				defer cancel()
				after, _ = pb.NewMaintenanceClient(member).Status(ctx, &pb.StatusRequest{})
			}
			return err
		})
		if err == nil || isServer {
			return err
		}
		return s.ReadLibrary(ctx, err, d.AllowDoubt, func(body io.Reader) (err error) {
			if d.Body, d.Progress = body, report; formatGiven {
				return cmdline.Usagef("the program at %s embeds the library, so --format does not apply", s.Addr)
			}
			r.Bytes, err = receive(ctx)
			return err
		})
	}
	var err error
	if file == "-" {
		err = download(ctx, func(ctx context.Context) (int64, error) { return d.Stream(ctx, p.Out) })
	} else {
		err = cmdline.Interruptible(ctx, func(ctx context.Context) error {
			return writeWhole(file, func(part string) error {
				return download(ctx, func(ctx context.Context) (int64, error) { return d.SaveAs(ctx, part, file) })
			})
		})
	}
	if e, ok := errors.AsType[*admin.Error](err); ok && e.Code == admin.CodeNoLeader && !d.AllowDoubt {
		err = fmt.Errorf("%w; --allow-doubtful saves the snapshot without a quorum", err)
	}
	if err != nil {
		return err
	}
	saved := fmt.Sprintf("saved %s: %s in %s", describeSnapshot(file, "to standard output"),
		units.Bytes(r.Bytes), time.Since(start).Round(time.Millisecond))
	r.Missing = append([]string{}, d.Doubt...)
	if l := d.Library; l != nil {
		result := map[string]any{
			"file": file, "bytes": r.Bytes, "index": l.Index, "app_version": l.Membership.Features.AppVersion(), "missing": r.Missing,
		}
		err = s.Print(result, func(w io.Writer) { cmdline.Printf(w, "%s, at log index %d, checksums verified\n", saved, l.Index) })
		return cmp.Or(err, cmdline.IfMissing(r.Missing))
	}
	r.File, r.Revision, r.Current = file, cmp.Or(d.Revision, before.Revision, 1), len(r.Missing) == 0
	r.Exact = d.Revision > 0 || after.GetHeader().GetRevision() == r.Revision
	err = s.Print(r, func(w io.Writer) {
		revision := fmt.Sprint(r.Revision)
		if !r.Exact {
			revision += " or later"
		}
		cmdline.Printf(w, "%s, at revision %s, checksum verified\n", saved, revision)
		if !r.Current && !d.Checked {
			fmt.Fprintln(p.Err, "warning: this server records no doubt in its files, so a restore may not repeat it")
		}
	})
	return cmp.Or(err, cmdline.IfMissing(r.Missing))
}
