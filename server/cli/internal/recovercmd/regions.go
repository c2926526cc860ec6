package recovercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// printReturnSteps prints what to do about the lost members, if the policy restricts voters to certain zones.
func (c *quorumCall) printReturnSteps(w io.Writer, lost []string) {
	var old, promoted []string
	for _, m := range c.Best().Members {
		if !slices.Contains(lost, m.Name) && m.NodeRole.StoresData() && replicated.IsRemote(c.Best().Policy, m) &&
			slices.Contains(c.VoterZones, m.Zone) {
			promoted = append(promoted, m.Name)
		}
		if slices.Contains(lost, m.Name) && m.NodeRole.StoresData() &&
			(m.Role == cluster.Voter || !slices.Contains(c.VoterZones, m.Zone)) {
			old = append(old, m.Name)
		}
	}
	if len(old) > 0 {
		cmdline.Printf(w, "  Keep clients away from %s: a region that is only cut off goes on taking writes.\n", sortedNames(old))
	}
	if len(promoted) > 0 && !c.Best().Program.IsLibrary() {
		cmdline.Printf(w, syncingClients, sortedNames(promoted))
	}
	fmt.Fprint(w, `  If a member returns with lost writes, it stops. Then run "muster recover rejoin --data-dir DIR".
  Run "muster remove" for each member that will not return.
`)
}

// missingVotes returns a line for each surviving member in the voter zones that won't vote until an operator acts. It
// adds a warning if too few members are left to store each write.
func (c *quorumCall) missingVotes() string {
	best, survivors := c.Best(), c.Members()
	var lines, eligible []string
	copies := 0
	for _, m := range best.Members {
		survives := slices.ContainsFunc(survivors, func(s cluster.Member) bool { return s.Name == m.Name })
		switch name := cmdline.Escape(m.Name); {
		case !survives, len(c.VoterZones) > 0 && !slices.Contains(c.VoterZones, m.Zone):
		case m.ID != best.ID && !m.NodeRole.MayVote():
			lines = append(lines, name+" will not vote: it is a read replica. To give it a vote, restart it without --role.\n")
		case m.ID != best.ID && m.Wanted == cluster.Learner && len(c.VoterZones) > 0: // otherwise it joins as a new member
			lines = append(lines,
				fmt.Sprintf("%s will not vote: it was added as a learner. Afterwards, run `muster promote %[1]s`.\n", name))
		default:
			if eligible = append(eligible, name); m.NodeRole.StoresData() {
				copies++
			}
		}
	}
	slices.Sort(lines)
	if len(eligible) == 2 && copies == 2 && best.Policy.MinCopies < 2 {
		lines = append(lines, fmt.Sprintf("Only one of %s will vote by default, until a third member can vote.\n"+
			"To let two members with data vote, remove or start the lost members, and then run `muster policy set min-copies=2`.\n", sortedNames(eligible)))
		copies = 1
	}
	lines = append(lines, describeCopies(copies, best.Policy.MinCopies, c.VoterZones))
	return strings.Join(lines, "")
}

// describeCopies returns a warning if the given number of voters with data is 1 or below minCopies, and otherwise "".
func describeCopies(voters, minCopies int, zones []string) string {
	members := "members with data"
	if len(zones) > 0 {
		members += " in " + cmdline.Escape(strings.Join(zones, ","))
	}
	switch {
	case minCopies > max(1, voters):
		return fmt.Sprintf("Writes are refused until %d %s vote, or you lower min-copies.\n", minCopies, members)
	case voters < 2:
		return fmt.Sprintf("Each write is acknowledged when it is on only 1 disk, until more %s vote.\n", members)
	}
	return ""
}

// syncingClients says what to do about clients that know only the old voters. etcd's client replaces its endpoints with
// the client URLs of the members that are not learners, so it has forgotten the standbys. The argument names members.
const syncingClients = `  Clients that sync their endpoints (AutoSyncInterval) know only the region that voted before:
    restart them with the client addresses of %s.
`

// chooseZones checks --voter-zones, or sets its default.
func (c *quorumCall) chooseZones() (err error) {
	best := c.Best()
	if len(c.VoterZones) > 0 && len(best.Policy.VoterZones) == 0 {
		return cmdline.Usagef("--voter-zones needs a cluster with the setting voter-zones; set that after the recovery")
	}
	wanted := c.VoterZones
	c.VoterZones, err = recovery.VoterZonesAfter(&best.Inspection, c.Members(), wanted)
	if err != nil {
		for _, zone := range wanted {
			if !slices.ContainsFunc(best.Members, func(m cluster.Member) bool { return m.Zone == zone }) {
				err = fmt.Errorf("no member is in zone %q: %w", zone, err)
			}
		}
		return cmdline.WithHint(err, "Nothing was changed. List all zones of a surviving region in --voter-zones.")
	}
	return nil
}

// policyChanges returns the lines that say how the recovery changes the policy.
func (c *quorumCall) policyChanges() string {
	if len(c.VoterZones) > 0 && c.Best().Policy.Paused != "" {
		return describeZones(c.VoterZones) + "The pause of membership changes ends.\n"
	}
	return describeZones(c.VoterZones)
}

func describeZones(zones []string) string {
	if len(zones) == 0 {
		return ""
	}
	return fmt.Sprintf("The votes go to voter-zones=%s.\n", cmdline.Escape(strings.Join(zones, ",")))
}

func rejoinCommand(p *cmdline.Process) *cobra.Command {
	return cmdline.OfflineCommand(p, &cobra.Command{
		Use:   "rejoin --data-dir DIR",
		Short: "Let a member that a recovery has left behind join again, and keep its old data",
		Long: `Let a member join again that has stopped because the cluster was re-formed without its
last writes. The command moves the member's data to a folder in DIR, which muster never
deletes. Then start the member with the same flags as before. If the command is
interrupted, run it again.`,
	}, func(ctx context.Context, dir string, out *cmdline.Printer) error {
		before, _ := fs.Glob(os.DirFS(dir), "*")
		kept, err := muster.Rejoin(dir)
		if err != nil {
			return err
		}
		after, _ := fs.Glob(os.DirFS(dir), "*")
		out.AlreadySo(slices.Equal(before, after), "this member may join again already")
		next := "start this member with the same flags as before."
		old, _ := muster.Inspect(cmp.Or(kept, dir)) // damaged data gets the usual advice
		self, _ := (&replicated.Membership{Members: old.Members}).Member(old.ID)
		if self.WitnessToken != "" {
			next = "start this witness with an empty data directory and a new token, because a token works only once:\n" +
				cmdline.Escape(fmt.Sprintf("  muster token witness %s %s", wording.ShellQuote(self.Name), wording.ShellQuote(self.PeerAddr)))
			if self.Zone != "" {
				next += " --zone " + cmdline.Escape(wording.ShellQuote(self.Zone))
			}
		}
		return out.Print(map[string]string{"kept": kept, "next": next}, func(w io.Writer) {
			if out.Already != "" {
				fmt.Fprintln(w, out.Already)
			}
			if kept != "" && snapshot.ProgramOf(ctx, kept).IsForeign() {
				cmdline.Printf(w, "The old data is kept in %s until you delete it. The program can read it with muster.OpenRemains.\n", kept)
			} else if kept != "" && self.NodeRole.StoresData() {
				cmdline.Printf(w, "The old data is kept until you delete it. To list the writes that the cluster lacks, run:\n"+
					"  muster recover writes --data-dir %s\n", wording.ShellQuote(kept))
			}
			fmt.Fprintln(w, "Next:", next)
		})
	})
}
