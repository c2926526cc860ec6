package backupcmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/restore"
)

// printRestore prints the result of a restore, and the next steps. For a restore from backups, command is the command
// line that repeats it on another machine.
func printRestore(w io.Writer, r *restore.Result, seeds, command string) {
	printRevisions(w, r)
	if len(r.Alarms) > 0 {
		cmdline.Field(w, "alarms", "%s, as in the old cluster; `muster alarm disarm` clears them",
			strings.Join(r.Alarms, ", "))
	} else {
		cmdline.Field(w, "alarms", "none")
	}
	printSafeguards(w, r)
	cmdline.Field(w, "backups", "%s, unless the new cluster's configuration sets them: run `muster backup set`", r.Backups)
	cmdline.Field(w, "", "the earlier settings, such as --encrypt-to and --keep, are not restored")
	if r.KeyRequired {
		cmdline.Field(w, "", "the old backups were encrypted, so none are taken until you add --encrypt-to KEY, or --encrypt-to none")
	}
	cmdline.Field(w, "", "existing backups stay as they are; the new cluster writes a series of its own")

	if r.ID == 0 { // the snapshot is staged, and the member gets its ID at the first start
		cmdline.Printf(w, "\nRestored into %s, from snapshot %s.\n"+
			"Start the member on this directory, or move its subdirectory member into the member's data directory.\n", r.Dir, r.Backup)
		return
	}
	cmdline.Printf(w, "\nRestored into %s: member %s (%s) of the new cluster %q, from snapshot %s.\n\n",
		r.Dir, r.Name, r.ID, r.Cluster, r.Backup)
	switch r.Source {
	case restore.KindEtcd:
		fmt.Fprintln(w, "Imported etcd's data; etcd's files are unchanged. Start muster on this directory as usual.")
		return
	case restore.KindBackups:
		cmdline.Printf(w, "Leave the data directories of the other machines empty, or run this command on them:\n  %s\n",
			command)
	case restore.KindMember:
		fmt.Fprintln(w, "Leave the data directories of the other machines empty.")
	case restore.KindSnapshot:
		fmt.Fprintln(w, "Restore the same file on the other machines, or leave their data directories empty.")
	}
	cmdline.Printf(w, `All nodes need the same seeds, and their own --listen and --peer-listen. Start this member:
  muster serve --name %s --cluster %s --data-dir %s --seeds %s
`, wording.ShellQuote(r.Name), wording.ShellQuote(r.Cluster), wording.ShellQuote(r.Dir), cmp.Or(seeds, "PEER-ADDRESSES"))
	if seeds == "" {
		cmdline.Printf(w, `Or start this node without --seeds, as the only member of cluster %s, and the others with:
  muster serve --join-only --cluster %s --seeds PEER-ADDRESS-OF-%s
`, r.ClusterID, wording.ShellQuote(r.Cluster), strings.ToUpper(r.Name))
	}
	fmt.Fprintln(w, "With systemd, put these settings into /etc/muster/muster.yaml, and start the service instead.")
	if r.Authority {
		fmt.Fprintln(w, "\nThe old cluster had a cluster token: add --token-file FILE on every node.")
		return
	}
	fmt.Fprint(w, `
No TLS settings are restored. If the old cluster had a cluster token, add --token-file FILE
on every node. Its clients then need new certificates. Outside loopback, the nodes need
a cluster token, other credentials, or --allow-unauthenticated.
`)
}

// printSafeguards prints whether the new cluster keeps the policy, the number of voters and the authority.
func printSafeguards(w io.Writer, r *restore.Result) {
	switch {
	case r.Voters > 0:
		cmdline.Field(w, "policy", "as in the old cluster, which had %s", units.Count(r.Voters, "voter"))
	case r.Source != restore.KindEtcd:
		cmdline.Field(w, "policy", "the default: the source lacks the old policy, number of voters and authority")
	}
	if r.Authority {
		cmdline.Field(w, "authority", "kept if the nodes start with a token that is valid in the old cluster; their log says so")
	}
}

// printRevisions prints the restored cluster's starting revision, and how it affects clients of the old cluster.
func printRevisions(w io.Writer, r *restore.Result) {
	history := "with history"
	if r.MarkCompacted {
		history = "without history"
	}
	switch {
	case r.Jump && r.MarkCompacted:
		cmdline.Field(w, "continues", "above all earlier revisions and without history, so that clients read everything again")
	case r.Jump:
		cmdline.Field(w, "continues", "above all earlier revisions with history; clients that watch may not notice lost writes")
	case r.Source == restore.KindEtcd:
		cmdline.Field(w, "continues", "from revision %d %s", r.StartRevision, history)
	default:
		cmdline.Field(w, "continues", "from revision %d %s; clients that saw later revisions may not notice",
			r.StartRevision, history)
		cmdline.Field(w, "", "to begin above all earlier revisions, use `muster restore` without --bump-revision")
	}
}
