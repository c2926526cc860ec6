package cmdline

import (
	"cmp"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Why prints the output of `muster why`: what this node, its leader and the other
// members are waiting for, and then the connection problems between members. It omits
// duplicates.
func Why(w io.Writer, endpoint string, why admin.WhyAnswer) {
	who := cmp.Or(why.Node, why.ID.String())
	switch {
	case why.Stage == "removed":
		Printf(w, "%s at %s was removed from its cluster.\n", who, endpoint)
	case why.ClusterID.IsZero():
		Printf(w, "%s at %s is in no cluster yet (its cluster name is %q).\n", who, endpoint, why.Cluster)
	default:
		Printf(w, "%s at %s is a member of %q (%s), now %s.\n", who, endpoint, why.Cluster, why.ClusterID, why.State)
	}
	sections := whySections(why)
	if len(why.Reasons) == 0 {
		fmt.Fprintln(w, "It waits for nothing.")
	}
	for _, s := range sections {
		if len(sections) > 1 || s.title != ownTitle {
			Printf(w, "\n%s\n", s.title)
		}
		printReasons(w, s.reasons, s.alsoFrom)
	}
	if silent := notAsked(why); silent != "" {
		Printf(w, "\n%s\n", silent)
	}
}

// section is a part of the output of `muster why`: a heading and a list of reasons for waiting.
type section struct {
	title   string
	reasons []event.Reason

	alsoFrom map[event.Reason][]string // for each reason, the other members that report it
}

// ownTitle is the heading of this node's section in `muster why`. It is omitted if there is no other section.
const ownTitle = "This node says:"

// whySections returns the sections to print, without empty ones.
func whySections(why admin.WhyAnswer) []section {
	var out []section
	var printed, links []event.Reason
	add := func(title string, owner cluster.NodeID, reasons, links []event.Reason) {
		if rest := withoutRepeats(owner, reasons, links, printed); len(rest) > 0 {
			out = append(out, section{title, rest, map[event.Reason][]string{}})
			printed = append(printed, rest...)
		}
	}
	var others []event.MemberReport
	if s := why.Survey; s != nil {
		others = s.Members
		if slices.ContainsFunc(others, func(m event.MemberReport) bool { return m.Err == "" }) {
			links = s.Reasons // otherwise they only repeat this node's reasons
		}
	}
	add(ownTitle, why.ID, why.Reasons, links)
	if why.Leader != "" {
		add(fmt.Sprintf("The leader, %s, says:", why.Leader), idOf(why.Leader, others), why.LeaderReasons, links)
	}
	for _, m := range others {
		if m.Name != why.Leader {
			own := slices.DeleteFunc(withoutRepeats(m.ID, m.Reasons, links, printed), func(r event.Reason) bool {
				return addReporter(out, r, m.Name)
			})
			add(m.Name+" says:", m.ID, own, links)
		}
	}
	add("Between the members:", 0, links, nil)
	return out
}

// addReporter looks for a reason in sections that says the same as r. If there is one, it records that the named
// member reports that reason too, and returns true.
func addReporter(sections []section, r event.Reason, name string) bool {
	for _, s := range sections {
		if i := slices.IndexFunc(s.reasons, func(o event.Reason) bool { return sameReport(o, r) }); i >= 0 {
			s.alsoFrom[s.reasons[i]] = append(s.alsoFrom[s.reasons[i]], name)
			return true
		}
	}
	return false
}

// elapsed matches a duration such as "for 1m5s".
var elapsed = regexp.MustCompile(`for [0-9][0-9.dhms]*`)

// WithoutDurations removes the elapsed times from the text of a reason.
func WithoutDurations(text string) string { return elapsed.ReplaceAllString(text, "") }

// sameReport reports whether two members give the same reason. Members notice the loss of their leader at slightly
// different times, so the durations in such a reason may differ.
func sameReport(a, b event.Reason) bool {
	if a.Code == reasoncode.NoQuorumReachable || a.Code == reasoncode.NoLeader {
		a.Text, b.Text = WithoutDurations(a.Text), WithoutDurations(b.Text)
	}
	return a == b
}

func idOf(name string, ms []event.MemberReport) cluster.NodeID {
	for _, m := range ms {
		if m.Name == name {
			return m.ID
		}
	}
	return 0
}

// withoutRepeats returns the given member's reasons, minus those already printed or covered by a more informative
// reason. The links argument lists the connection problems found by comparing all members' reports.
func withoutRepeats(owner cluster.NodeID, reasons, links, printed []event.Reason) []event.Reason {
	named := slices.ContainsFunc(reasons, func(r event.Reason) bool { return r.Code == reasoncode.NoQuorumReachable })
	return slices.DeleteFunc(slices.Clone(reasons), func(r event.Reason) bool {
		if r.Code == reasoncode.PeerUnreachable && named {
			return true
		}
		if slices.ContainsFunc(printed, func(s event.Reason) bool {
			return (s.Peer != 0 || s.Addr != "") && s.Code == r.Code && s.Peer == r.Peer && s.Text == r.Text
		}) {
			return true
		}
		if r.Code == reasoncode.VoteSplit && slices.ContainsFunc(links, func(l event.Reason) bool { return l.Code == r.Code }) {
			return true
		}
		return aboutLink(r) && slices.ContainsFunc(links, func(l event.Reason) bool {
			return aboutLink(l) && (l.Peer == r.Peer || l.Peer == owner)
		})
	})
}

func aboutLink(r event.Reason) bool {
	return r.Code == reasoncode.PeerUnreachable || r.Code == reasoncode.OneWayLink || r.Code == reasoncode.LinkDown
}

// explainsSilence lists codes of `muster why` entries that explain why a member does not respond.
var explainsSilence = []string{
	reasoncode.PeerJoining, reasoncode.PeerMoving, reasoncode.PeerRefuses, reasoncode.PeerRefused, reasoncode.PeerRolledBack,
	reasoncode.PeerDamaged, reasoncode.OtherNodeThere, reasoncode.VoterWiped, reasoncode.TLSCertificateExpired, reasoncode.TLSFiles,
	reasoncode.TLSNotYetValid, reasoncode.TLSUnknownAuthority, reasoncode.TLSCertificateRefused, reasoncode.TLSExpected,
}

// notAsked returns a line that names the members that did not respond, or "". A member is
// omitted if the rest of the output already explains its silence.
func notAsked(why admin.WhyAnswer) string {
	if why.Survey == nil {
		if why.LeaderErr != "" {
			return fmt.Sprintf("The leader, %s, could not be asked: %s", why.Leader, why.LeaderErr)
		}
		return ""
	}
	printed := slices.Concat(why.Reasons, why.LeaderReasons, why.Survey.Reasons)
	var parts []string
	for _, m := range why.Survey.Members {
		explained := slices.ContainsFunc(printed, func(r event.Reason) bool {
			return r.Peer == m.ID && (aboutLink(r) || slices.Contains(explainsSilence, r.Code))
		})
		if m.Err != "" && !explained {
			parts = append(parts, fmt.Sprintf("%s (%s)", m.Name, m.Err))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return "Could not be asked: " + strings.Join(parts, ", ")
}

// textWidth is the column at which the output of `muster why` is wrapped, for a terminal of 100 columns.
const textWidth = 98

// Wrap wraps text at textWidth. first is the prefix of the first line, rest that of the
// others.
func Wrap(first, rest, text string) string {
	var b strings.Builder
	b.WriteString(first)
	at, fresh := utf8.RuneCountInString(first), true
	for _, word := range strings.Fields(text) {
		word = Escape(word)
		n := utf8.RuneCountInString(word)
		switch {
		case fresh:
		case at+1+n > textWidth:
			b.WriteString("\n" + rest)
			at = utf8.RuneCountInString(rest)
		default:
			b.WriteByte(' ')
			at++
		}
		b.WriteString(word)
		at, fresh = at+n, false
	}
	return b.String()
}
