package clustercmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// settings maps each key of [cluster.Policy] to texts that describe its meaning and its
// default.
var settings = map[string]struct{ meaning, def string }{
	"target-voters": {"how many voters the cluster should have; an odd number",
		"5; 3 with fewer than five members, 1 with fewer than three; all with --etcd-flags"},
	"floor": {"minimum number of voters; no automatic change and no removal may go below it",
		"target-voters, or the number of founders, but at least 3"},
	"stability": {"how long a learner must have responded without interruption before it may vote, unless it fills a vacancy",
		"10 heartbeats"},
	"dead-after":   {"how long a voter must be silent, or make no progress, before a standby replaces it", "30s"},
	"remove-after": {"how long a replaced member must be silent before it is removed for good", "24h"},
	"join": {"which new nodes are added: open for all, or approved; see `muster approve`",
		"approved with --etcd-flags, or with users and no cluster token, join token or authority for members only"},
	"join-expiry":  {"how long a new member may take to respond for the first time before it is removed", "10m"},
	"leader-zones": {"preferred zones of the leader, best first, separated by commas", "any"},
	"voter-zones":  {"zones whose members may vote, separated by commas; a change moves the votes and the leader", "any"},
	"min-copies":   {"how many voters with data writes need, not counting those in whose place a witness votes", "1"},
	"paused":       {"why automatic changes are paused; `muster pause` sets it", "not paused"},
}

func settingsHelp() string {
	lines := make([]string, len(cluster.PolicyKeys()))
	for i, key := range cluster.PolicyKeys() {
		lines[i] = fmt.Sprintf("  %-14s %s (default: %s)", key, settings[key].meaning, settings[key].def)
	}
	return strings.Join(lines, "\n")
}

// Policy returns the command `muster policy`.
func Policy(p *cmdline.Process) *cobra.Command {
	cmd := client.Command(p, &cobra.Command{
		Use:   "policy",
		Short: "Show the rules by which the cluster changes its members automatically",
		Long: `Show the rules by which the cluster changes its members automatically. All members
share them. ` + "`muster policy set`" + ` changes them while the cluster runs.

` + settingsHelp(),
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		policy, err := s.Policy(ctx)
		if err != nil {
			return err
		}
		return s.Print(policy, func(w io.Writer) {
			var rows [][]string
			for _, key := range cluster.PolicyKeys() {
				value := policy.Settings[key]
				if value == "" {
					value = "default: " + settings[key].def
				}
				if key == "floor" && policy.Settings[key] == "" && policy.Size > 0 {
					value = fmt.Sprintf("default: %d, or less while the cluster has fewer members", policy.Size)
				}
				rows = append(rows, []string{key, value})
			}
			cmdline.Table(w, []string{"SETTING", "VALUE"}, rows)
		})
	})
	cmd.AddCommand(policySetCommand(p))
	return cmd
}

func policySetCommand(p *cmdline.Process) *cobra.Command {
	var because string
	cmd := client.Command(p, &cobra.Command{
		Use:   "set KEY=VALUE...",
		Short: "Change the rules by which the cluster changes its members automatically",
		Long: `Change settings of the policy. If one of them is wrong, none is changed. An empty
value, or a duration of 0, restores the default. ` + "`muster plan --if 'set KEY=VALUE'`" + `
shows the effect without changing anything.

` + settingsHelp(),
		Example: "  muster policy set target-voters=3\n  muster policy set dead-after=2m remove-after=never\n  muster policy set floor=",
		Args:    cobra.ArbitraryArgs,
	}, func(ctx context.Context, s *client.Session, args []string) error {
		if len(args) == 0 {
			return cmdline.Usagef("no setting is given: want KEY=VALUE, with one of %s", strings.Join(cluster.PolicyKeys(), ", "))
		}
		edit := admin.PolicyEdit{Settings: map[string]string{}, Why: because}
		for _, arg := range args {
			key, value, ok := strings.Cut(arg, "=")
			if _, twice := edit.Settings[key]; !ok || twice {
				return cmdline.Usagef("%q: want each setting once, as KEY=VALUE", arg)
			}
			edit.Settings[key] = value
		}
		return setPolicy(ctx, s, edit, "the policy has these settings already: "+strings.Join(args, " "))
	})
	cmd.Flags().StringVar(&because, "because", "", "reason for the change, shown in the events of the cluster")
	return cmd
}

// setPolicy sends an edit of the policy, and prints the result. already is the message for an edit without effect.
func setPolicy(ctx context.Context, s *client.Session, edit admin.PolicyEdit, already string) error {
	before, err := s.Current(ctx, s.Status)
	if err != nil {
		return err
	}
	done, err := s.SetPolicy(ctx, edit)
	s.AlreadySo(err == nil && before.Policy.Has(edit.Settings), "%s", already)
	return s.PrintDone(done, err)
}

// Pause returns the command `muster pause`.
func Pause(p *cmdline.Process) *cobra.Command {
	var because string
	cmd := client.Command(p, &cobra.Command{
		Use:   "pause",
		Short: "Pause automatic changes of the members",
		Long: `Pause automatic changes of the members until ` + "`muster resume`" + `: no member is promoted,
demoted or removed, and leadership is not transferred to a preferred zone.

New nodes still join as learners, and commands such as ` + "`muster remove`" + ` still work.`,
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		if because == "" {
			return cmdline.Usagef("--because is empty: give a reason, for others who find the cluster paused")
		}
		edit := admin.PolicyEdit{Settings: map[string]string{"paused": because}, Why: because}
		return setPolicy(ctx, s, edit, "automatic changes of the membership are paused already: "+because)
	})
	cmd.Flags().StringVar(&because, "because", "by an operator", "reason, for others who find the cluster paused")
	return cmd
}

// Resume returns the command `muster resume`.
func Resume(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "resume",
		Short: "Resume automatic changes of the members after `muster pause`",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		edit := admin.PolicyEdit{Settings: map[string]string{"paused": ""}, Why: "resumed"}
		return setPolicy(ctx, s, edit, "automatic changes of the membership are not paused")
	})
}
