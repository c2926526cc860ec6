package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/health"
)

// Status returns the command `muster status`.
func Status(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the members of the cluster, the leader, and every problem",
	}
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		sample, err := health.Take(cmd.Context(), s.Client)
		if err != nil {
			return err
		}
		st := clusterStatus{sample.Cluster, sample.Whole().Problems}
		if st.ClusterID.IsZero() && !s.JSON() {
			return explainNode(ctx, s)
		}
		return s.Print(st, func(w io.Writer) { printStatus(w, st) })
	})
}

// clusterStatus is the result of `muster status`.
type clusterStatus struct {
	admin.ClusterStatus
	Problems []health.Problem `json:"problems"`
}

func printStatus(w io.Writer, st clusterStatus) {
	leader := "none"
	if st.Leader != 0 {
		leader = fmt.Sprintf("%s (%s)", st.LeaderName, st.Leader)
	}
	cmdline.Printf(w, "cluster  %s  %s\nleader   %s\nterm     %d\n", st.Cluster, st.ClusterID, leader, st.Term)
	if v := st.RequiredVersion; v != nil {
		cmdline.Printf(w, "requires application version %d\n", *v)
	}
	if p := st.Protection.Clients; p.Text != "" {
		cmdline.Printf(w, "clients  %s\n", p.Text)
	}
	if p := st.Protection.Peers; p.Text != "" {
		cmdline.Printf(w, "peers    %s\n", p.Text)
	}
	if st.OldestRelease != "" {
		cmdline.Printf(w, "rollback to release %s or later\n", st.OldestRelease)
	}
	for _, z := range st.Zones {
		role := "voting"
		if z.Standby {
			role = "standby"
		}
		cmdline.Printf(w, "zone     %s: %s, lag %s\n", cmp.Or(z.Zone, "(none)"), role, z.Lag.String())
	}
	if len(st.MovingTo) > 0 {
		cmdline.Printf(w, "move     to %s is not finished; `muster plan` shows what remains\n", strings.Join(st.MovingTo, ","))
	}
	if st.Generation > 0 {
		cmdline.Printf(w, "generation %d: the cluster was formed again after it lost a majority\n", st.Generation)
	}
	if st.Paused != "" {
		cmdline.Printf(w, "automatic changes of the members are paused: %s\n", st.Paused)
	}
	fmt.Fprintln(w)
	slices.SortStableFunc(st.Members, func(a, b admin.MemberLine) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Replaces, b.Replaces))
	})
	byID := map[cluster.NodeID]cluster.Member{}
	for _, m := range st.Members {
		byID[m.ID] = cluster.Member{PeerAddr: m.PeerAddr, Replaces: m.Replaces}
	}
	known := func(n uint64) string {
		if n == 0 {
			return "-"
		}
		return fmt.Sprint(n)
	}
	var rows [][]string
	for _, m := range st.Members {
		row := []string{
			m.ID.String(), m.Name, cmdline.Role(m.Role, m.NodeRole, m.Leader), cmdline.Dash(m.ClientAddr), m.PeerAddr,
			known(m.Match), known(m.Committed), known(m.Applied), cmp.Or(m.Release, "unknown"),
		}
		if m.AppVersion != nil {
			row = append(row, fmt.Sprint(*m.AppVersion))
		} else if st.RequiredVersion != nil {
			row = append(row, "unknown")
		}
		if m.Lag != nil {
			row = append(row, cmdline.Dash(m.Zone), m.Lag.String())
		} else if len(st.Zones) > 0 {
			row = append(row, cmdline.Dash(m.Zone), "-")
		}
		rows = append(rows, append(row, memberNotes(m, replacementNote(m.ID, byID))))
	}
	header := []string{"ID", "NAME", "ROLE", "CLIENTS", "PEERS", "MATCH", "COMMITTED", "APPLIED", "RELEASE"}
	if st.RequiredVersion != nil {
		header = append(header, "APP-VERSION")
	}
	if len(st.Zones) > 0 {
		header = append(header, "ZONE", "LAG")
	}
	cmdline.Table(w, append(header, ""), rows)
	if len(st.Problems) > 0 {
		fmt.Fprintln(w)
		printProblems(w, st.Problems)
	}
}

// memberNotes returns the last column of `muster status`, which lists anything unusual about a member.
func memberNotes(m admin.MemberLine, replacement string) string {
	var notes []string
	if replacement != "" {
		notes = append(notes, replacement)
	}
	if m.DiskStalled > 0 {
		notes = append(notes, "its disk has not responded for "+units.Span(m.DiskStalled))
	}
	if m.ApplyStalled > 0 {
		notes = append(notes, "its store has not responded for "+units.Span(m.ApplyStalled))
	}
	if m.Total > 0 {
		notes = append(notes, fmt.Sprintf("receives a snapshot: %s of %s", units.Bytes(m.Sent), units.Bytes(m.Total)))
	} else if m.Inactive > 0 && m.DiskStalled == 0 {
		notes = append(notes, "has not followed the leader for "+units.Span(m.Inactive))
	}
	if m.Total == 0 && m.Err != "" {
		notes = append(notes, m.Err)
	}
	return strings.Join(notes, "; ")
}

// replacementNote returns a status note if the given member is replacing, or being replaced by, a member of the same
// name. Otherwise it returns "". If the two also share an address, the note says that the old disk was lost.
func replacementNote(id cluster.NodeID, byID map[cluster.NodeID]cluster.Member) string {
	m := byID[id]
	for otherID, other := range byID {
		switch {
		case other.Replaces != id && m.Replaces != otherID:
		case other.PeerAddr != m.PeerAddr:
			return fmt.Sprintf("shares its name with %s", otherID)
		case other.Replaces == id:
			return fmt.Sprintf("lost its disk; %s replaces it", otherID)
		default:
			return fmt.Sprintf("new disk; replaces %s", otherID)
		}
	}
	return ""
}
