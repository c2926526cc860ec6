package takeover

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// ErrCluster is the Kind of the [Refusal] for a data directory from an etcd cluster with several members.
var ErrCluster = fmt.Errorf("%w: it belongs to one of several members of an etcd cluster", muster.ErrData)

// Refusal is an error with advice for the operator.
type Refusal struct {
	Err    error
	Kind   error  // muster.ErrData, muster.ErrDisk or ErrCluster
	Advice string // may have several lines
}

// Error returns the text of r.Err, and the advice on further lines.
func (r *Refusal) Error() string { return r.Err.Error() + "\n" + r.Advice }

// Split returns the two parts of the error's text, which the commands print differently.
func (r *Refusal) Split() (cause, advice string) { return r.Err.Error(), r.Advice }

// Unwrap returns r.Kind and r.Err.
func (r *Refusal) Unwrap() []error { return []error{r.Kind, r.Err} }

// refuse returns the error for an unusable data directory. Each advice string gets its own line.
func refuse(err error, advice ...string) error {
	return &Refusal{Err: err, Kind: muster.ErrData, Advice: strings.Join(advice, "\n")}
}

// explain adds advice to an error of reading etcd's data.
func (s Start) explain(err error) error {
	switch _, explained := errors.AsType[*Refusal](err); {
	case explained:
	case fsys.IsFull(err):
		return &Refusal{Err: err, Kind: muster.ErrDisk, Advice: "Make room, and try again. etcd's files are unchanged."}
	case errors.Is(err, etcddir.ErrRunning):
		return refuse(fmt.Errorf("%s: %w", s.Node.DataDir, err), "Stop etcd, and try again.")
	case errors.Is(err, etcddir.ErrAmbiguous):
		return refuse(fmt.Errorf("%s has a request that is only in etcd's log, and whose effect is unknown: %w", s.Node.DataDir, err),
			"Start etcd on the directory, write any key, and stop etcd with SIGTERM. The database is then complete, and muster imports it.")
	case errors.Is(err, etcddir.ErrLog) && !errors.Is(err, os.ErrPermission):
		return refuse(fmt.Errorf("%s: %w", s.Node.DataDir, err),
			"If `etcdutl snapshot restore` has failed or was interrupted, remove "+s.path("member")+" and repeat it.",
			"Otherwise you can take the database alone. It lacks etcd's last writes unless etcd was stopped cleanly:",
			s.restoreCommand(etcddir.Database(s.path("")), "--skip-hash-check"))
	case errors.Is(err, etcdsnap.ErrDamaged), errors.Is(err, etcdsnap.ErrForeign):
		return refuse(err, "Move "+s.path("member")+" away, and restore a snapshot:", s.restoreCommand("SNAPSHOT"))
	}
	return err
}

func (s Start) refuseCluster(etcd *etcddir.Dir) error {
	var clientURLs []string
	for _, m := range etcd.Members {
		clientURLs = append(clientURLs, m.ClientURLs[:min(1, len(m.ClientURLs))]...)
	}
	slices.Sort(clientURLs)
	migrate := []string{
		"To move without stopping the cluster, keep etcd running, start muster with other data directories and ports,",
		"and run this with --endpoint set to muster's address:",
		command("muster", "migrate", "--from", strings.Join(clientURLs, ",")),
	}
	if _, isMember := etcd.Members[etcd.Self]; !isMember {
		return refuse(fmt.Errorf("%s is the directory of an etcd that was removed from its cluster, or has not finished joining it",
			s.Node.DataDir),
			"Its data is outdated. If the cluster has moved to muster, move "+s.path("member")+" away, and start again.",
			"Otherwise start muster on the directory of a current member to see how to move the cluster.")
	}
	advice := []string{
		"Stop etcd on all members. Run this command here, and on each other member the one that muster prints there:",
		s.importCommand("--initial-cluster", s.initialCluster(etcd)),
		"Then start them all. They serve only if they have the same data. Otherwise `muster why` says which data to keep.",
		"If the other members are lost, leave out --initial-cluster.",
	}
	if len(clientURLs) > 0 {
		advice = append(advice, migrate...)
	}
	err := fmt.Errorf("%s is the directory of one of %d members of an etcd cluster: the others may have later writes, "+
		"and muster can't be a member beside them", s.Node.DataDir, len(etcd.Members))
	return &Refusal{Err: err, Kind: ErrCluster, Advice: strings.Join(advice, "\n")}
}

// initialCluster returns the etcd members that have started, in the format of --initial-cluster.
func (s Start) initialCluster(etcd *etcddir.Dir) string {
	var list []string
	for id, m := range etcd.Members {
		if id == etcd.Self {
			m.Name = s.Node.Name
		}
		if m.Name != "" {
			list = append(list, m.Name+"="+cmp.Or(m.PeerURLs...))
		}
	}
	slices.Sort(list)
	return strings.Join(list, ",")
}

func (s Start) refuseV2() error {
	return refuse(fmt.Errorf("%s has keys of etcd's v2 API, which muster doesn't have", s.Node.DataDir),
		"Move the clients and their keys to the v3 API. To import everything else, run:", s.importCommand())
}

func (s Start) refuseTwoHistories(etcd *etcddir.Dir) error {
	var flags []string
	if len(etcd.Members) > 1 {
		flags = []string{"--initial-cluster", s.initialCluster(etcd)}
	}
	return refuse(fmt.Errorf("%s has data of both muster and etcd, and each may have writes that the other lacks: "+
		"etcd has run there since muster was first started, or its files were replaced", s.Node.DataDir),
		"To go on with muster's data, run:", s.forgetCommand(true),
		"To take etcd's data instead, and move muster's to a subdirectory, run:", s.importCommand(flags...))
}

func (s Start) refuseOutdated() error {
	return refuse(fmt.Errorf("muster's files in %s are missing, and etcd's files there lack the writes since they were imported",
		s.Node.DataDir),
		"Put muster's files back. To join the other members without data, run:", s.forgetCommand(true),
		"To import etcd's files again, run:", s.unmarkCommand())
}

func (s Start) refuseWipe() error {
	return refuse(fmt.Errorf("the files in %s were removed, but muster's files beside them still have this member's data, "+
		"and it knows no other member to join", s.path("member")),
		"To go on with that data, and restore nothing, run:", s.forgetCommand(false),
		"To restore a snapshot, use muster's command, because etcdutl refuses a directory that is not empty:",
		s.restoreCommand("SNAPSHOT"),
		"To start without data, empty "+s.path("")+".")
}

// refusePutBack returns the error to report when an operator has put back the "member" subdirectory of a replaced node.
// The earlier parameter is the directory to which that node's files were moved.
func (s Start) refusePutBack(earlier string, now memberDir) error {
	return refuse(fmt.Errorf("%s was put back, but muster doesn't keep its data there: the data from that time was moved to %s",
		s.path("member"), s.path(earlier)),
		"To go back to that data, start this member with:", command("--data-dir", s.path(earlier)),
		"To go on with the current data, run:", s.forgetCommand(now.hasEtcdFiles()))
}

func (s Start) refuseCopy() error {
	return refuse(fmt.Errorf("%s was replaced by a copy, but it has no data: muster keeps its files beside it", s.path("member")),
		"If it comes from a restore, remove it, and repeat that restore with --data-dir "+wording.ShellQuote(s.path(""))+".",
		"To go back to a copy, replace the whole data directory.",
		"To give up the restore or the copy, and serve the OLD data that this member had before, run:", s.forgetCommand(false))
}

// refuseSeparated returns the error to report when only the "member" subdirectory was copied or moved, leaving muster's
// own files behind.
func (s Start) refuseSeparated(now memberDir) error {
	lacks := "doesn't have the member's data"
	if now.hasEtcdFiles() {
		lacks = "lacks the writes since muster imported it"
	}
	advice := []string{"Stop the member, and copy everything in its data directory to " + s.path("") + "."}
	if from := now.mark.DataDir; from != "" && from != s.path("") {
		advice[0] += " That directory was " + from + "."
		if r, _ := loadRecord(from); hasNode(from) && slices.Contains(r.Marks, now.mark.ID) {
			advice = []string{
				"Stop the member, and copy the rest of its data directory. Don't start it in the old place afterwards:",
				command("cp", "-a", from+"/.", s.path("")),
			}
		}
	}
	advice = append(advice, "To restore a snapshot instead, run:", s.restoreCommand("SNAPSHOT"),
		"To start without data, run:", command("rm", "-rf", s.path("member"), s.path(recordFile)))
	if now.hasEtcdFiles() {
		advice = append(advice, "To import etcd's outdated files all the same, run:", s.unmarkCommand())
	}
	return refuse(fmt.Errorf("%s %s: muster keeps its files beside that subdirectory, and they are missing here",
		s.path("member"), lacks), advice...)
}

// refuseStub refuses to import a directory that has only muster's stub file in the place of etcd's database.
func (s Start) refuseStub() error {
	return refuse(fmt.Errorf("%s has no data of etcd: muster has created its subdirectory member, and keeps the current data beside it", s.Node.DataDir),
		"To move a member of muster, stop it and copy its whole data directory. To restore its data, stop it, and",
		"restore the file that this command saves:", command("muster", "snapshot", "save", "saved.db", "--data-dir", s.path("")))
}

// unmarkCommand returns a shell command that removes recordFile and markFile. The next start then imports etcd's
// files as if muster had never seen them.
func (s Start) unmarkCommand() string {
	return command("rm", "-f", s.path(recordFile), s.path(markFile))
}

// forgetCommand returns a shell command that makes the node forget its "member" subdirectory, by deleting recordFile.
// If move is true, the command also moves etcd's files aside.
func (s Start) forgetCommand(move bool) string {
	remove := command("rm", "-f", s.path(recordFile))
	if !move {
		return remove
	}
	return command("mv", s.path("member"), s.path("member.etcd")) + " && " + strings.TrimSpace(remove)
}

func (s Start) importCommand(flags ...string) string {
	if s.WALDir != "" {
		flags = append(flags, "--wal-dir", absolute(s.WALDir))
	}
	return s.restoreCommand(s.path(""), flags...)
}

func (s Start) restoreCommand(source string, flags ...string) string {
	args := []string{"muster", "restore", source, "--data-dir", s.path(""), "--name", s.Node.Name}
	if s.Node.Cluster != "" {
		args = append(args, "--cluster", s.Node.Cluster)
	}
	return command(append(args, flags...)...)
}

// path returns the absolute path of a file in the data directory.
func (s Start) path(name string) string { return absolute(filepath.Join(s.Node.DataDir, name)) }

// absolute returns the absolute form of a path, or "" for "".
func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil && path != "" {
		return abs
	}
	return path
}

// command returns an indented command line for a shell.
func command(args ...string) string {
	line := " "
	for _, arg := range args {
		line += " " + wording.ShellQuote(arg)
	}
	return line
}
