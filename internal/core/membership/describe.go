package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
)

// describe returns a change as text, such as "promote n4 to voter and remove n2".
func (x *simulation) describe(c Change) string {
	var parts []string
	promote, demote := slices.Clone(c.Promote), slices.Clone(c.Demote)
	for _, id := range c.Promote {
		m, _ := find(x.Members, id)
		if i := slices.Index(demote, m.Member.Replaces); i >= 0 {
			parts = append(parts, "swap "+x.labels(id)+" for "+x.labels(m.Member.Replaces))
			demote = slices.Delete(demote, i, i+1)
			promote = slices.DeleteFunc(promote, func(p cluster.NodeID) bool { return p == id })
		}
	}
	switch {
	case len(promote) > 0 && len(promote) == len(demote):
		parts = append(parts, "promote "+x.labels(promote...)+" to voter in place of "+x.labels(demote...))
	default:
		if len(promote) > 0 {
			parts = append(parts, "promote "+x.labels(promote...)+" to voter")
		}
		if len(demote) > 0 {
			parts = append(parts, "demote "+x.labels(demote...)+" to learner")
		}
	}
	if len(c.Remove) > 0 {
		parts = append(parts, "remove "+x.labels(c.Remove...))
	}
	if c.Lead != 0 {
		parts = append(parts, "hand leadership to "+x.labels(c.Lead))
	}
	return diagnose.List(parts)
}

// labels returns the sorted names of members as text, such as "n1 and n2".
func (x *simulation) labels(ids ...cluster.NodeID) string {
	var names []string
	for _, id := range ids {
		m, _ := find(x.Members, id)
		names = append(names, x.label(m))
	}
	return diagnose.Names(names)
}

// label returns m's name. If the node is listed twice because it rejoined after losing
// its disk, label appends "(old disk)" or "(new disk)".
func (s *State) label(m MemberState) string {
	for _, o := range s.Members {
		switch {
		case name(o) != name(m) || o.Member.ID == m.Member.ID:
		case replaces(m, o):
			return name(m) + " (new disk)"
		case replaces(o, m):
			return name(m) + " (old disk)"
		}
	}
	return name(m)
}
