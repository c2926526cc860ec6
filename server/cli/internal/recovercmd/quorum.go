package recovercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/service/outage"
)

// restartTimeout is how long `muster recover quorum` waits for a member to restart and have a leader.
const restartTimeout = time.Minute

// quorumCall is one run of `muster recover quorum`. Its exported fields are the output in JSON.
type quorumCall struct {
	*Survey
	Generation   uint64       `json:"generation"`
	BumpRevision int64        `json:"bump_revision"`
	Backups      BackupReport `json:"backups"`
	CompleteAsOf time.Time    `json:"complete_as_of,omitzero"` // of the best survivor
	VoterZones   []string     `json:"voter_zones,omitempty"`

	session *client.Session
	check   *backupCheck
	dirs    []string
	cluster string
	yes     bool
}

func quorumCommand(p *cmdline.Process) *cobra.Command {
	c := &quorumCall{}
	cmd := &cobra.Command{
		Use:   "quorum [--data-dir DIR]... [--cluster NAME | --yes]",
		Short: "Compare the survivors, and re-form the cluster from the one with the most data",
		Long: `Compare the survivors of a cluster that has lost its majority for good, and re-form
the cluster from the one with the most data. The command asks the endpoints and all
members that they list, and reads the data directories of stopped members. It names
the members that it could not ask: make sure that they stay stopped.

A running member restarts by itself, and the other survivors join it again. If writes
may be lost, the revision is raised and marked as compacted, so that clients that
watch read everything again. If voter-zones is set, the surviving region gets the votes.

The command refuses while a quorum responds. It needs the role root, or access to the
directory of the best survivor. Without --cluster or --yes it only shows what it would do.

For a program that embeds the library, --endpoint doesn't work: stop its members, and give
their data directories. The command adds nothing to the log that the program's state machine
would see, except that it raises the revision of a kv.Store.

` + backupCheckHelp,
	}
	client.Command(p, cmd, func(_ context.Context, s *client.Session, _ []string) error {
		c.session, s.Local = s, true // the errors say more than `muster why`
		endpoints, flag := s.Endpoints, cmd.Flag("endpoint")
		if len(c.dirs) > 0 && !flag.Changed && flag.Value.String() == flag.DefValue {
			endpoints = nil // another cluster may run at the default address
		}
		return c.run(cmd.Context(), p, endpoints, cmd.Flags().Changed("bump-revision"))
	})
	cmd.Flag("endpoint").Usage = "client addresses of running survivors; one is enough if it lists the others (env MUSTER_ENDPOINT)"
	cmd.Flags().StringArrayVar(&c.dirs, "data-dir", nil, "data directory of a stopped survivor; may be repeated")
	cmd.Flags().StringVar(&c.cluster, "cluster", "", "name of the cluster, to confirm the change")
	cmd.Flags().BoolVar(&c.yes, "yes", false, "confirm the change without the name of the cluster")
	cmd.Flags().Int64Var(&c.BumpRevision, "bump-revision", 0, cmdline.BumpUsage)
	cmd.Flags().StringSliceVar(&c.VoterZones, "voter-zones", nil,
		"zones that vote afterwards, if the cluster has that setting (default: the region of the survivors)")
	c.check = newBackupCheck(p, cmd.Flags())
	return cmd
}

func (c *quorumCall) run(ctx context.Context, p *cmdline.Process, endpoints []string, bumpGiven bool) (err error) {
	if c.Survey, err = askSurvivors(ctx, c.session.Client, endpoints, c.dirs); err != nil {
		return err
	}
	c.printSurvey(p.Err)
	if err := c.checkBest(); err != nil {
		return err
	}
	best := c.Best()
	if err := c.chooseZones(); err != nil {
		return err
	}
	c.CompleteAsOf = best.CompleteAsOf
	if best.Endpoint == "" {
		// If backups are on, the store is rebuilt twice: here, and in compareBackups.
		best.Revision = snapshot.CommittedRevision(ctx, &best.Inspection)
	}
	if !bumpGiven && c.MayLoseWrites() {
		if c.BumpRevision, err = defaultBump(best.Dir, best.Program, best.Revision, c.MissedGenerations()); err != nil {
			return err
		}
	}
	command, err := bumpCommand(c.BumpRevision, best.Program)
	if err != nil {
		return err
	}
	if err := c.compareBackups(ctx); err != nil {
		return err
	}
	if c.Backups.IsWarning() {
		c.Backups.Print(p.Err)
	}
	if c.cluster == "" && !c.yes {
		c.session.DryRun = true
		if err := c.session.Print(c, func(io.Writer) {}); err != nil {
			return err
		}
		// The preview ends with an error line and a nonzero exit code, so that no script takes it for a recovery.
		return cmdline.WithHint(cmdline.Usagef("nothing was changed, because the change was not confirmed"),
			fmt.Sprintf("It would re-form the cluster from %s.\n%sTo confirm, add --cluster %s",
				best.Name, c.loss()+c.policyChanges()+c.missingVotes()+c.compareByHand(), wording.ShellQuote(best.Cluster)))
	}
	if err := c.Reserve(ctx, c.session.Client); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go c.KeepReserved(ctx, c.session.Client)
	if best.Endpoint != "" {
		err = c.reformRunning(ctx)
	} else {
		var r muster.Reformation
		r, err = snapshot.Recover(ctx, best.Dir, muster.RecoverOptions{
			Command: command, Survivors: c.Members(), VoterZones: c.VoterZones, Revision: best.Revision,
		}, nil)
		c.Generation = r.Generation
	}
	if err != nil {
		return err
	}
	return c.session.Print(c, c.printResult)
}

// checkBest returns an error unless the cluster may be rebuilt from the most up-to-date surviving member.
func (c *quorumCall) checkBest() error {
	best := c.Best()
	if c.cluster != "" && c.cluster != best.Cluster {
		return cmdline.Usagef("%s belongs to cluster %q, not %q; check the endpoints and the directories",
			best.Name, best.Cluster, c.cluster)
	}
	if err := c.CheckQuorum(); err != nil && best.Program.IsLibrary() && best.Generation > 0 && len(best.Members) == 1 {
		return cmdline.WithHint(err, fmt.Sprintf("The cluster was re-formed from %s already: start it.", best.Name))
	} else if err != nil {
		return cmdline.WithHint(err, "`muster why` explains what it waits for, and `muster remove` removes a lost member.")
	}
	for _, u := range c.Unasked {
		if u.Runs && best.Program.IsLibrary() {
			return cmdline.WithHint(fmt.Errorf("nothing was changed: %s runs, and may have more data", u.Name), stopProgram)
		} else if u.Runs {
			return cmdline.WithHint(fmt.Errorf("nothing was changed: %s runs and may have more data, but could not be asked", u.Name),
				"Add its client address to --endpoint, with the credentials that it needs, or run this command on its machine.\n"+
					"If it has less data, or its data is damaged or lost, stop it, keep its directory, and repeat this command.\n"+
					"If another cluster has taken its peer address, use `muster recover force-new`.")
		}
	}
	if c.dialler != "" {
		hint := fmt.Sprintf("Start %s, and repeat this command without --data-dir: it then compares the two. Or stop that node.", best.Name)
		if best.Program.IsLibrary() {
			hint = stopProgram
		}
		return cmdline.WithHint(
			fmt.Errorf("nothing was changed: a node on %s tries to reach %s, and may be a member with more data", c.dialler, best.Name), hint)
	}
	without := fmt.Sprintf("To go on without %s, stop it, and repeat this command without its directory.", best.Name)
	switch {
	case best.NeedsOutdated():
		return cmdline.WithHint(snapshot.UnfitError(&best.Inspection), fmt.Sprintf("%s\nTo use it all the same, stop it and run: %s",
			without, forceNewLine(&best.Inspection)))
	case best.Unfit != "":
		return cmdline.WithHint(snapshot.UnfitError(&best.Inspection), without)
	case best.MustStop:
		return cmdline.WithHint(
			fmt.Errorf("nothing was changed: %s has the most data, but can't check permissions until it is repaired", best.Name),
			fmt.Sprintf("Stop it, and repeat this command on its machine with --data-dir %s", wording.ShellQuote(best.Dir)))
	case best.Via != "":
		hint := fmt.Sprintf("Repeat this command on the machine of %s, which has the peer address %s.", best.Name, best.PeerAddr)
		for _, a := range c.Survivors {
			if a.Endpoint != "" && !slices.ContainsFunc(a.Members, func(m cluster.Member) bool { return m.ID == best.ID }) {
				hint += fmt.Sprintf("\nFirst stop %s, which doesn't know %s and would not respond to it. Start it again afterwards.",
					a.Name, best.Name)
			}
		}
		return cmdline.WithHint(
			fmt.Errorf("nothing was changed: %s has the most data, but its client port can't be reached from here", best.Name), hint)
	}
	return nil
}

func (c *quorumCall) compareBackups(ctx context.Context) (err error) {
	switch best := c.Best(); {
	case best.Endpoint == "":
		c.Backups, err = c.check.run(ctx, &best.Inspection)
	case best.Backups:
		c.Backups = notCompared(errors.New("only a stopped member is compared with them"))
		c.Backups.MemberRevision = best.Revision
	default:
		c.Backups.Verdict = noBackups
	}
	return err
}

// reformRunning asks the most up-to-date surviving member to rebuild the cluster, and waits until that member has
// restarted and is the leader.
func (c *quorumCall) reformRunning(ctx context.Context) error {
	best, client := c.Best(), c.session.Client
	requestCtx, cancel := client.Timeout(ctx)
	defer cancel()
	req := outage.RecoveryRequest{
		ID: best.ID, Generation: best.Generation, BumpRevision: c.BumpRevision, Survivors: c.Members(), VoterZones: c.VoterZones,
	}
	if _, err := client.Only(best.Endpoint).Post(requestCtx, outage.SurvivorPath, req); err != nil {
		return err
	}
	ctx, cancel = context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	for wait.Sleep(ctx, 100*time.Millisecond) == nil {
		switch now, err := askSurvivor(ctx, client, *best); {
		case err != nil || now.ID != best.ID:
		case now.Generation > best.Generation && now.Quorum == outage.Leader:
			c.Generation = now.Generation
			return nil
		case now.Generation == best.Generation && now.Epoch != best.Epoch:
			return cmdline.WithHint(fmt.Errorf("%s has restarted without re-forming the cluster; its log says why", best.Name),
				"Leave it running, because it has the most data, and repeat this command.")
		}
	}
	return &cmdline.ExitError{
		Code: cmdline.ExitUnknown, Err: fmt.Errorf("%s has accepted the request, but doesn't lead after %v", best.Name, restartTimeout),
		Hint: "Start it if it has ended, and run `muster why` there. Repeating this command does no harm.",
	}
}

func (c *quorumCall) printSurvey(w io.Writer) {
	var rows [][]string
	for _, a := range c.Survivors {
		var notes []string
		if a.Damage != "" {
			notes = append(notes, "damaged")
		}
		if a.LogInDoubt {
			notes = append(notes, "log in doubt")
		}
		if a.BestCopy {
			notes = append(notes, "has writes that others lost")
		}
		if a.Outdated != "" {
			notes = append(notes, "outdated")
		}
		at := cmp.Or(a.Endpoint, a.Dir)
		if a.Via != "" {
			at, notes = a.PeerAddr, append(notes, "asked through "+a.Via)
		}
		rows = append(rows, []string{a.Name, cmdline.Role(a.Role(), a.NodeRole, false), at,
			fmt.Sprint(a.Generation), fmt.Sprint(a.LastTerm), fmt.Sprint(a.LastIndex), cmdline.Dash(strings.Join(notes, ", "))})
	}
	cmdline.Table(w, []string{"SURVIVOR", "ROLE", "AT", "GENERATION", "LAST TERM", "LAST INDEX", "NOTES"}, rows)
	for _, u := range c.Unasked {
		cmdline.Printf(w, "Could not ask %s: %s.\n", u.Name, u.Error)
	}
	fmt.Fprintln(w)
}

// loss returns text that describes what is lost by recovering the quorum.
func (c *quorumCall) loss() string {
	text := "No acknowledged write is lost.\n"
	if c.MayLoseWrites() {
		text = describeLoss(c.Best()) + "The survivor's whole log is kept, including writes that it has not applied yet.\n" +
			describeRevocations(&c.Best().Inspection)
	} else if c.BumpRevision == 0 {
		return text
	}
	return text + describeBump(c.BumpRevision, c.Best().Program)
}

// compareByHand returns text that says how to compare the members of a program whose directories are on other machines.
func (c *quorumCall) compareByHand() string {
	if !c.Best().Program.IsLibrary() || len(c.Unasked) == 0 {
		return ""
	}
	return "If another member still has its data, first run this command on its directory too. Confirm it only for\n" +
		"the member with the highest generation, then last term, then last index.\n"
}

// describeLoss returns a line that says which writes are kept if the cluster is rebuilt from the surviving member a.
func describeLoss(a *Asked) string {
	kept := fmt.Sprint("log index ", a.LastIndex)
	if a.Revision > 0 {
		kept = fmt.Sprint("revision ", a.Revision)
	}
	if !a.CompleteAsOf.IsZero() {
		return fmt.Sprintf("Writes acknowledged after %s may be lost; all up to %s are kept.\n",
			cmdline.TimeWithAge(a.CompleteAsOf), kept)
	}
	return fmt.Sprintf("Writes after %s may be lost; the time of the first one is unknown.\n", kept)
}

// sortedNames returns the names as a sorted list.
func sortedNames(names []string) string {
	return strings.Join(slices.Sorted(slices.Values(names)), ", ")
}

func (c *quorumCall) printResult(w io.Writer) {
	best := c.Best()
	cmdline.Printf(w, "Cluster %s (%s) is re-formed from %s: generation %d.\n",
		best.Cluster, best.ClusterID, best.Name, c.Generation)
	fmt.Fprint(w, c.loss(), c.policyChanges(), c.missingVotes())
	fmt.Fprintln(w, "\nNext:")
	if best.Endpoint == "" {
		cmdline.Printf(w, "  Start %s with the same flags as before.\n", best.Name)
	}
	var running, stopped, lost []string
	for _, a := range c.Survivors[1:] {
		switch {
		case a.ID == best.ID: // a copy of its directory
		case !c.Rejoins(&a):
			lost = append(lost, a.Name)
		case a.Endpoint == "":
			stopped = append(stopped, a.Name)
		default:
			running = append(running, a.Name)
		}
	}
	for _, u := range c.Unasked {
		// A node with an empty data directory normally joins the recovered cluster by itself. But an uncommitted entry
		// may already have added it, in which case the recovery removes it along with the other members. So count such
		// a data node as lost unless the whole log is committed.
		if u.Joins && (!u.Member.NodeRole.StoresData() || best.Committed == best.LastIndex) {
			running = append(running, u.Name)
		} else {
			lost = append(lost, u.Name)
		}
	}
	subject := map[bool]string{true: "it", false: "each"}
	if len(stopped) > 0 {
		cmdline.Printf(w, "  Start %s with the same flags as before: %s joins again by itself.\n",
			sortedNames(stopped), subject[len(stopped) == 1])
	}
	if len(running) > 0 {
		cmdline.Printf(w, "  Leave %s running: %s joins again by itself.\n", sortedNames(running), subject[len(running) == 1])
	}
	if len(lost) > 0 && len(c.VoterZones) > 0 {
		c.printReturnSteps(w, lost)
	} else if len(lost) > 0 {
		cmdline.Printf(w, "  Replace %s, and keep their old data directories if you may need them.\n", sortedNames(lost))
		printJoin(w, best.Name, best.PeerAddr, best.Program)
	}
	if best.Program.IsLibrary() && len(stopped)+len(lost) > 0 {
		fmt.Fprint(w, `  A member that starts with its old data stops once, with ErrNeedsRepair: start it again.
  If it stops with ErrOldGeneration, it has writes that the cluster lacks: run "muster recover rejoin --data-dir DIR".
`)
	}
	fmt.Fprintln(w, "  Run `muster why` to see what the cluster still waits for.")
}
