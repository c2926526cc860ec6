package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// MemberRow is one member in the JSON output of `muster members`.
type MemberRow struct {
	cluster.Member
	Leader    bool `json:"leader"`
	Announced bool `json:"announced,omitempty"` // was added by `etcdctl member add`, and has not joined yet
}

// Members returns the command `muster members`.
func Members(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "members",
		Short: "List the members of the cluster and their addresses",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		st, err := s.Status(ctx)
		if err != nil {
			return err
		}
		if st.ClusterID.IsZero() && !s.JSON() {
			return explainNode(ctx, s)
		}
		return s.Print(MemberRows(&st), func(w io.Writer) { PrintMembers(w, &st) })
	})
}

// MemberRows returns a row for each member, and then for each node that was announced but has not joined yet.
func MemberRows(st *cluster.Status) []MemberRow {
	list := make([]MemberRow, 0, len(st.Members)+len(st.Announced))
	for _, m := range st.Members {
		list = append(list, MemberRow{Member: m.Member, Leader: m.ID == st.Leader})
	}
	for _, a := range st.Announced {
		m := cluster.Member{ID: a.ID, PeerAddr: strings.Join(a.Addrs(), ","), Role: a.Role()}
		list = append(list, MemberRow{Member: m, Announced: true})
	}
	return list
}

// PrintMembers prints the table of `muster members`.
func PrintMembers(w io.Writer, st *cluster.Status) {
	list := MemberRows(st)
	slices.SortStableFunc(list[:len(st.Members)], func(a, b MemberRow) int { // announced members stay last
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Replaces, b.Replaces))
	})
	byID := map[cluster.NodeID]cluster.Member{}
	for _, m := range list {
		byID[m.ID] = m.Member
	}
	var rows [][]string
	for _, m := range list {
		role, note := cmdline.Role(m.Role, m.NodeRole, m.Leader), replacementNote(m.ID, byID)
		if m.Announced {
			note = "has not joined yet"
		} else if m.Alias != 0 && note == "" {
			note = fmt.Sprintf("was added as %s", m.Alias)
		}
		clients := strings.Join(m.ClientAddrs(), ",")
		rows = append(rows, []string{
			m.ID.String(), cmdline.Dash(m.Name), role, cmdline.Dash(clients), m.PeerAddr, cmdline.Dash(m.Zone), note,
		})
	}
	cmdline.Table(w, []string{"ID", "NAME", "ROLE", "CLIENTS", "PEERS", "ZONE", ""}, rows)
}
