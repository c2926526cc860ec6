package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cluster"
)

// memberRow is one member in the JSON output of members.
type memberRow struct {
	cluster.Member
	Leader    bool `json:"leader"`
	Announced bool `json:"announced,omitempty"` // was added by `etcdctl member add`, and has not joined yet
}

func (a *app) membersCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "members",
		Short: "List the members of the cluster and their addresses",
		Args:  noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		st, err := s.Status(ctx)
		if err != nil {
			return err
		}
		if st.ClusterID.IsZero() && !s.json() {
			return explainNode(ctx, s)
		}
		return s.print(memberRows(&st), func(w io.Writer) { printMembers(w, &st) })
	})
}

func memberRows(st *cluster.Status) []memberRow {
	list := make([]memberRow, 0, len(st.Members)+len(st.Announced))
	for _, m := range st.Members {
		list = append(list, memberRow{Member: m.Member, Leader: m.ID == st.Leader})
	}
	for _, a := range st.Announced {
		m := cluster.Member{ID: a.ID, PeerAddr: strings.Join(a.Addrs(), ","), Role: cluster.Voter}
		if a.Learner {
			m.Role = cluster.Learner
		}
		list = append(list, memberRow{Member: m, Announced: true})
	}
	return list
}

func printMembers(w io.Writer, st *cluster.Status) {
	list := memberRows(st)
	slices.SortStableFunc(list[:len(st.Members)], func(a, b memberRow) int { // announced members stay last
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Replaces, b.Replaces))
	})
	byID := map[cluster.NodeID]cluster.Member{}
	for _, m := range list {
		byID[m.ID] = m.Member
	}
	var rows [][]string
	for _, m := range list {
		role, note := m.Role.String(), replacementNote(m.ID, byID)
		if m.Leader {
			role = "leader"
		}
		if m.Announced {
			note = "has not joined yet"
		} else if m.Alias != 0 && note == "" {
			note = fmt.Sprintf("was added as %s", m.Alias)
		}
		clients := strings.Join(m.ClientAddrs(), ",")
		rows = append(rows, []string{m.ID.String(), dash(m.Name), role, dash(clients), m.PeerAddr, dash(m.Zone), note})
	}
	table(w, []string{"ID", "NAME", "ROLE", "CLIENTS", "PEERS", "ZONE", ""}, rows)
}
