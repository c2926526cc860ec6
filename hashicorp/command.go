package hashicorp

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp/internal/store"
)

const usage = `usage:
  import -dir DIR -name NAME ID=OLD_DIR...
  export -dir DIR -backup FILE (-bolt FILE | -wal DIR) ID=ADDRESS...`

// Command runs [Import] or [Export] from a command line, and prints the result to out. A program calls it as one of
// its subcommands. args is one of the following; -h after the first word lists all flags.
//
//	import -dir DIR -name NAME ID=OLD_DIR...
//	export -dir DIR -backup FILE (-bolt FILE | -wal DIR) ID=ADDRESS...
//
// The export creates the files of raft.FileSnapshotStore, and of raft-boltdb or raft-wal. Wrong arguments are a
// muster.ErrConfig.
func Command(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	var err error
	switch {
	case len(args) > 0 && args[0] == "import":
		err = importCommand(ctx, flags, args[1:], out)
	case len(args) > 0 && args[0] == "export":
		err = exportCommand(ctx, flags, args[1:], out)
	default:
		err = usageError(cmp.Or(flags.Parse(args), errors.New("choose import or export")))
	}
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(out, usage)
		flags.SetOutput(out)
		flags.PrintDefaults()
		return nil
	}
	return err
}

func usageError(err error) error { return fmt.Errorf("%w: %w\n%s", muster.ErrConfig, err, usage) }

// parse parses the flags, and passes each remaining ID=VALUE argument to the member callback.
func parse(flags *flag.FlagSet, args []string, member func(id raft.ServerID, value string)) error {
	if err := flags.Parse(args); err != nil {
		return usageError(err)
	}
	for _, arg := range flags.Args() {
		id, value, _ := strings.Cut(arg, "=")
		if id == "" || value == "" || id[0] == '-' {
			return usageError(fmt.Errorf("%q is not of the form ID=VALUE; flags come first", arg))
		}
		member(raft.ServerID(id), value)
	}
	if flags.NArg() == 0 || flags.Lookup("dir").Value.String() == "" {
		return usageError(errors.New("-dir and the list of members are required"))
	}
	return nil
}

func importCommand(ctx context.Context, flags *flag.FlagSet, args []string, out io.Writer) error {
	var opt ImportOptions
	dir := flags.String("dir", "", "Config.DataDir of the new node")
	flags.StringVar(&opt.Name, "name", "", "Config.Name of the new node (default: the host name)")
	flags.StringVar(&opt.Cluster, "cluster", "", "Config.Cluster of the new node, if the program sets it")
	flags.BoolVar(&opt.AllowMinority, "allow-minority", false, "accept a minority of the voters, and lose the writes they lack")
	flags.BoolVar(&opt.AllowEmptySnapshots, "allow-empty-snapshots", false,
		"accept an empty snapshot without the log before it: the state was empty, or is in the FSM's own files")
	log := flags.String("log", "", "Source.LogPath, relative to each OLD_DIR (default: search OLD_DIR)")
	err := parse(flags, args, func(id raft.ServerID, dir string) {
		opt.Sources = append(opt.Sources, Source{ID: id, Dir: dir, LogPath: filepath.Join(dir, *log)})
	})
	if err != nil {
		return err
	}
	got, err := Import(ctx, *dir, opt)
	if err != nil {
		return err
	}
	for _, damage := range got.Damage {
		fmt.Fprintln(out, "warning:", damage)
	}
	fmt.Fprintf(out, "imported up to index %d into %s; uncommitted entries dropped: %d\n", got.Index, *dir, got.Dropped)
	return nil
}

func exportCommand(ctx context.Context, flags *flag.FlagSet, args []string, out io.Writer) error {
	opt := ExportOptions{LogStore: raft.NewInmemStore()} // an export has no log entries
	dir := flags.String("dir", "", "the new directory, which the old program passes to raft.NewFileSnapshotStore")
	backup := flags.String("backup", "", "the file of BackupFile, Node.Backup or \"muster snapshot save\", or - for standard input")
	bolt := flags.String("bolt", "", "the file of raft-boltdb that the old program opens as its StableStore, relative to -dir")
	wal := flags.String("wal", "", "in place of -bolt, the directory of raft-wal, relative to -dir")
	flags.StringVar(&opt.TempDir, "temp-dir", "", "where the backup is unpacked (default: the system's directory)")
	err := parse(flags, args, func(id raft.ServerID, value string) {
		address, nonvoter := strings.CutSuffix(value, ",nonvoter")
		server := raft.Server{ID: id, Address: raft.ServerAddress(address)}
		if nonvoter {
			server.Suffrage = raft.Nonvoter
		}
		opt.Configuration.Servers = append(opt.Configuration.Servers, server)
	})
	if err != nil {
		return err
	}
	// Require -bolt or -wal rather than guess where to store the Raft term. After a wrong guess, the hashicorp/raft
	// program would silently start without the term.
	if *backup == "" || (*bolt == "") == (*wal == "") || !filepath.IsLocal(*bolt+*wal) {
		return usageError(errors.New("-backup is required, and either -bolt or -wal with a path within -dir"))
	}
	file := os.Stdin
	if *backup != "-" {
		if file, err = os.Open(*backup); err != nil {
			return err
		}
		defer file.Close()
	}
	if err := checkNoFiles(*dir); err != nil {
		return err
	}
	opt.StableStore = &store.StableWriter{Path: filepath.Join(*dir, *bolt+*wal), WAL: *wal != ""}
	if opt.SnapshotStore, err = raft.NewFileSnapshotStore(*dir, 1, io.Discard); err != nil {
		return err
	}
	if err := Export(ctx, file, opt); err != nil {
		return err
	}
	fmt.Fprintf(out, "exported to %s; the old program must open %s\n", *dir, filepath.Join(*dir, *bolt+*wal))
	return store.SyncDir(*dir)
}

// checkNoFiles returns an error if there is a file in or below dir. It could be the log of an earlier cluster.
func checkNoFiles(dir string) error {
	return fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist), path == "lost+found":
			return nil
		case err == nil && !e.IsDir():
			return fmt.Errorf("%s contains %s; export to an empty directory: %w", dir, path, raft.ErrCantBootstrap)
		}
		return err
	})
}

// BackupFile calls [muster.Node.Backup] and saves the snapshot at path, as input for [Export]. It replaces an existing
// file atomically. The new file is durable when BackupFile returns.
func BackupFile(ctx context.Context, node *muster.Node, path string) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".tmp-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	_, err = node.Backup(ctx, f)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return store.SyncDir(filepath.Dir(path))
}
