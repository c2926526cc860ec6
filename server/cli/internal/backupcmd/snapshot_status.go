package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	library "github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// snapshotStatus describes the content of a snapshot.
type snapshotStatus struct {
	Hash      uint32 `json:"hash"` // what Maintenance.HashKV returns for the revision
	Revision  int64  `json:"revision"`
	Compacted int64  `json:"compacted"` // the revision up to which history is compacted; -1: none
	Keys      int64  `json:"keys"`      // number of keys at the revision
	Versions  int64  `json:"versions"`  // number of versions of all keys that can be read
	Bytes     int64  `json:"bytes"`     // size of the file

	Missing []string `json:"missing"` // not nil
}

// snapshotStatusCommand returns the command `snapshot status`. With etcdutl, it returns that of etcdutl.
func snapshotStatusCommand(p *cmdline.Process, etcdutl bool) *cobra.Command {
	format := "table"
	if etcdutl {
		format = "simple"
	}
	opt := snapshot.Options{Library: true}
	var writeOut string
	cmd := &cobra.Command{
		Use:   "status FILE",
		Short: "Verify a snapshot, and show what it contains",
		Long: `Verify a snapshot, and show what it contains. A plain file needs no writable directory.
Other input is first unpacked into a temporary file (TMPDIR). If the snapshot was saved in
doubt, the command says what it may lack.

` + snapshotFileHelp,
		Args: cmdline.Args(1, 1),
	}
	out := cmdline.NewPrinter(p.Out, cmd.Flags())
	addReadFlags(cmd.Flags(), &opt)
	cmd.Flags().StringVarP(&writeOut, "write-out", "w", format,
		"format of the output, as for etcdutl: table, simple, json or fields")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		printText := statusFormats[writeOut]
		if printText == nil {
			return cmdline.Usagef("--write-out %q: want table, simple, json or fields", writeOut)
		}
		defer p.ShowElapsed("reading the snapshot")()
		var info snapshot.Info
		describe := func(ctx context.Context, r io.Reader) (err error) {
			info, err = snapshot.Describe(ctx, r, opt)
			return err
		}
		err := readSnapshotFile(cmd.Context(), p, args[0], describe)
		if etcdutl && args[0] != "-" && errors.Is(err, snapshot.ErrNoChecksum) { // etcdutl also reads member/snap/db
			cmdline.Printf(p.Err, "warning: the file has no checksum, so only its structure is verified\n")
			opt.SkipHashCheck = true
			err = readSnapshotFile(cmd.Context(), p, args[0], describe)
		}
		switch {
		case err != nil:
			return err
		case info.Library != nil:
			return cmp.Or(printLibraryStatus(out, writeOut, describeLibrary(info.Library)), reportDoubt(p, info.Doubt, etcdutl))
		}
		s := snapshotStatus{
			Hash: info.Hash.Sum, Revision: info.Revision, Compacted: info.Compacted,
			Keys: info.Keys, Versions: info.Versions, Bytes: info.Bytes, Missing: append([]string{}, info.Doubt...),
		}
		return cmp.Or(out.Print(s, func(w io.Writer) { printText(w, s) }), reportDoubt(p, info.Doubt, etcdutl))
	}
	return cmd
}

// reportDoubt is like [cmdline.IfMissing] for the doubt in a snapshot file. Under the name etcdutl it only warns:
// scripts for etcd restore the snapshot of a last survivor, and stop at any exit code but 0.
func reportDoubt(p *cmdline.Process, doubt []string, etcdutl bool) error {
	if !etcdutl {
		return cmdline.IfMissing(doubt)
	}
	for _, line := range doubt {
		cmdline.Printf(p.Err, "warning: the snapshot is doubtful; missing: %s\n", line)
	}
	return nil
}

// libraryFile describes a file of Node.Backup.
type libraryFile struct {
	muster.BackupInfo
	Cluster string   `json:"cluster"`
	Members []string `json:"members"` // names, sorted
	Missing []string `json:"missing"` // not nil
}

func describeLibrary(s *library.Saved) *libraryFile {
	f := &libraryFile{Cluster: s.Membership.Cluster, Missing: append([]string{}, s.Doubt...)}
	f.Index, f.Size, f.AppVersion = s.Index, s.Size, s.Membership.Features.AppVersion()
	for _, m := range s.Membership.Members {
		f.Members = append(f.Members, m.Name)
	}
	slices.Sort(f.Members)
	return f
}

func printLibraryStatus(out *cmdline.Printer, writeOut string, f *libraryFile) error {
	if writeOut != "table" {
		return cmdline.Usagef("the snapshot is of a program that embeds the library, so --write-out %s does not apply; "+
			"use `muster snapshot status`, with or without --output json", writeOut)
	}
	return out.Print(f, func(w io.Writer) {
		cmdline.Table(w, []string{"CLUSTER", "MEMBERS", "INDEX", "APP-VERSION", "SIZE"}, [][]string{{
			f.Cluster, strings.Join(f.Members, ","), fmt.Sprint(f.Index), fmt.Sprint(f.AppVersion), units.Bytes(f.Size),
		}})
	})
}

// statusFormats maps each --write-out format to its print function. All formats except "table" use etcdutl's field
// names and order, so that existing scripts keep working.
var statusFormats = map[string]func(io.Writer, snapshotStatus){
	"table": func(w io.Writer, s snapshotStatus) {
		cmdline.Table(w, []string{"HASH", "REVISION", "COMPACTED", "KEYS", "VERSIONS", "SIZE"}, [][]string{{
			fmt.Sprintf("%08x", s.Hash), fmt.Sprint(s.Revision), fmt.Sprint(max(s.Compacted, 0)),
			fmt.Sprint(s.Keys), fmt.Sprint(s.Versions), units.Bytes(s.Bytes),
		}})
	},
	"simple": func(w io.Writer, s snapshotStatus) {
		fmt.Fprintf(w, "%x, %d, %d, %s\n", s.Hash, s.Revision, s.Keys, units.Bytes(s.Bytes))
	},
	"json": func(w io.Writer, s snapshotStatus) {
		fmt.Fprintf(w, `{"hash":%d,"revision":%d,"totalKey":%d,"totalSize":%d}`+"\n", s.Hash, s.Revision, s.Keys, s.Bytes)
	},
	"fields": func(w io.Writer, s snapshotStatus) {
		fmt.Fprintf(w, "\"Hash\" : %d\n\"Revision\" : %d\n\"Keys\" : %d\n\"Size\" : %d\n",
			s.Hash, s.Revision, s.Keys, s.Bytes)
	},
}
