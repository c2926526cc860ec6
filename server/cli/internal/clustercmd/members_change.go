package clustercmd

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/outage"
)

// Approve returns the command `muster approve`.
func Approve(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "approve PEER-ADDRESS",
		Short: "Allow the node at a peer address to join",
		Long: `Allow the node at a peer address to join, and so to read all keys and password hashes.
Unless the policy sets join, a new node needs this approval if the cluster:
  - runs with --etcd-flags;
  - has an open port (outside loopback, and without credentials) that you have not asked for; or
  - has authentication enabled, but no cluster token, join token or certificate authority of its own.
` + "`muster why`" + ` lists the nodes that wait.

The node may be started before or after the command. The policy decides whether it votes.
` + "`etcdctl member add`" + ` approves a node too, and also gives it a vote.`,
		Example: "  muster approve 10.0.0.4:2380 --user root",
	}, func(ctx context.Context, s *client.Session, args []string) error {
		before, err := s.Current(ctx, s.Status)
		if err != nil {
			return err
		}
		done, err := s.Approve(ctx, args[0])
		_, isMember := before.Member(done.ID)
		s.AlreadySo(isMember, "%s", done.Done)
		s.AlreadySo(slices.ContainsFunc(before.Announced, func(a cluster.Announced) bool { return a.ID == done.ID }), "%s already", done.Done)
		return s.PrintDone(done, err)
	})
}

// Promote returns the command `muster promote`.
func Promote(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "promote ID|NAME",
		Short: "Give a learner a vote",
		Long: `Give a learner a vote, even if the number of voters is then even. A member that was added
with ` + "`etcdctl member add --learner`" + ` needs this command. Other learners are promoted when
the policy needs them.

The command is refused, with the reason, if the learner is not ready. If the setting
target-voters allows no more voters, the learner is promoted when another voter is needed.`,
	}, func(ctx context.Context, s *client.Session, args []string) error {
		before, err := s.Current(ctx, s.Status)
		if err != nil {
			return err
		}
		done, err := s.Promote(ctx, args[0])
		i := slices.IndexFunc(before.Members, func(m cluster.MemberStatus) bool { return names(args[0], m.Name, m.ID, m.KnownAs()) })
		if i >= 0 && client.Refused(err, admin.CodeRefused) {
			m := before.Members[i]
			done.ID = m.ID
			s.AlreadySo(m.Wanted == cluster.Voter, "%s (%s) may vote already, as soon as it is ready and needed", m.Name, m.ID)
			s.AlreadySo(m.Role == cluster.Voter, "%s (%s) is a voter already", m.Name, m.ID)
		}
		return s.PrintDone(done, err)
	})
}

// Remove returns the command `muster remove`.
func Remove(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove ID|NAME",
		Short: "Remove a member from the cluster for good",
		Long: `Remove a member from the cluster for good. The command is refused if the remaining
members would have no quorum, or fewer voters than the minimum (the setting
"floor" of ` + "`muster policy`" + `). In the second case, add another member first, or
change the policy with ` + "`muster policy set`" + `.

The removed node stops with exit code 3. It can only return as a new member with
an empty data directory. If that member has the same name, a repeated command
removes it too, so give the ID in a script.

` + "`muster plan --if 'remove NAME'`" + ` shows what would happen.`,
	}
	belowFloor := belowFloorFlag(cmd)
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		done, err := s.Remove(ctx, args[0], *belowFloor)
		if client.Refused(err, admin.CodeNoSuchMember) {
			t, found := findTombstone(ctx, s, args[0])
			done.ID = t.ID
			s.AlreadySo(found, "%s (%s) was removed earlier", t.Name, t.ID)
			s.AlreadySo(!found && wasWithdrawn(ctx, s, args[0]), "the announced member (%s) was removed earlier", args[0])
		}
		return s.PrintDone(done, err)
	})
}

// names reports whether the argument ID|NAME stands for a member with this name, or with one of these IDs.
func names(arg, name string, ids ...cluster.NodeID) bool {
	id, err := cluster.ParseNodeID(arg)
	return arg == name || err == nil && slices.Contains(ids, id)
}

// findTombstone returns the last removal of a member with the given ID or name, if the cluster is known to have one.
func findTombstone(ctx context.Context, s *client.Session, arg string) (last cluster.Tombstone, found bool) {
	st, _ := s.Status(ctx)
	if st.Removed == nil { // release 0.6.0 lists the removed members only at SurvivorPath
		survivor, _ := admin.Get[outage.Survivor](ctx, &s.Client.Client, outage.SurvivorPath)
		st.Removed = survivor.Removed
	}
	for _, t := range st.Removed {
		if names(arg, t.Name, t.ID) && t.Index >= last.Index {
			last, found = t, true
		}
	}
	return last, found
}

// wasWithdrawn reports whether the member's recent events include the removal of the announcement with this ID. An
// announcement leaves no tombstone.
func wasWithdrawn(ctx context.Context, s *client.Session, arg string) bool {
	type recorded struct {
		Kind  string
		Event struct{ ID any }
	}
	id, err := cluster.ParseNodeID(arg)
	events, _ := admin.Get[[]recorded](ctx, &s.Client.Client, "/v1/events")
	return err == nil && slices.ContainsFunc(events, func(r recorded) bool {
		return r.Kind == event.AnnouncementWithdrawn{}.Kind() && r.Event.ID == id.String()
	})
}

// Leave returns the command `muster leave`.
func Leave(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Remove the member at --endpoint from its cluster for good",
		Long: `Remove the member at --endpoint from its cluster for good. The command is refused if
the remaining members would have no quorum, or fewer voters than the minimum
(the setting "floor" of ` + "`muster policy`" + `).

The node then stops with exit code 3, and its data directory can't be used again.
To stop a node that remains a member, send SIGTERM to it instead.`,
	}
	belowFloor := belowFloorFlag(cmd)
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		if len(s.Endpoints) > 1 {
			return cmdline.Usagef("leave removes one member: --endpoint must have one address, not %q", s.Endpoints)
		}
		return s.PrintDone(s.Leave(ctx, *belowFloor))
	})
}

// belowFloorFlag adds the flag --below-floor to cmd.
func belowFloorFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("below-floor", false,
		"remove the member even if fewer voters than the minimum are left; a quorum must be left in any case")
}

// Transfer returns the command `muster transfer`.
func Transfer(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "transfer [ID|NAME]",
		Short: "Transfer leadership to another voter; by default to the most up-to-date one",
	}, func(ctx context.Context, s *client.Session, args []string) error {
		before, err := s.Current(ctx, s.Status)
		if err != nil {
			return err
		}
		done, err := s.Transfer(ctx, strings.Join(args, ""))
		s.AlreadySo(err == nil && len(args) > 0 && before.Leader != 0 && done.Leader == before.Leader, "%s", done.Done)
		return s.PrintDone(done, err)
	})
}
