package clustercmd

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/cli/internal/client"
)

func hasReleases(st *admin.ClusterStatus) bool {
	return slices.ContainsFunc(st.Members, func(m admin.MemberLine) bool { return m.Release != "" })
}

// addReleases fills in each member's muster version if st comes from release 0.4.0 or earlier, which omits them. It
// asks each member at its client port. For a member that can't be asked, such as a witness, it uses the version that an
// already upgraded member reports.
func addReleases(ctx context.Context, s *client.Session, st *admin.ClusterStatus) {
	if hasReleases(st) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	own := releaseOf(ctx, s.Only(s.Addr))
	if own == "" {
		return // a program that embeds the library
	}
	views := make([]cluster.Status, len(st.Members))
	var group sync.WaitGroup
	for i, m := range st.Members {
		if m.ID == st.From {
			st.Members[i].Release = own
		} else if m.Err == "" && m.ClientAddr != "" {
			group.Go(func() {
				c := s.Only(m.ClientAddr)
				c.User, c.Password = "", "" // the user has not named this address
				// Check the ID: when dialed from this machine, the address may reach a different node.
				if view, err := c.Status(ctx); err == nil && view.Self.ID == m.ID {
					views[i], st.Members[i].Release = view, releaseOf(ctx, c)
				}
			})
		}
	}
	group.Wait()
	for _, view := range views {
		for i, m := range st.Members {
			if seen, _ := view.Member(m.ID); m.Release == "" && m.Err == "" {
				st.Members[i].Release = seen.Release
			}
		}
	}
}

// releaseOf returns the release of a server, or "" if the request fails.
func releaseOf(ctx context.Context, c *admin.Client) string {
	v, _ := admin.Get[struct{ Muster string }](ctx, c, "/version")
	return v.Muster
}
