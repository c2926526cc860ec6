package cmdline

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/wording"
)

// Reasons prints an empty line, and then each reason why the cluster is waiting, with advice for the operator. A text
// or advice that applies to several members is printed once.
func Reasons(w io.Writer, reasons []event.Reason) { printReasons(w, reasons, nil) }

// printReasons implements [Reasons]. alsoFrom names the other members that report a reason.
func printReasons(w io.Writer, reasons []event.Reason, alsoFrom map[event.Reason][]string) {
	fmt.Fprintln(w)
	sameAdvice := func(a, b event.Reason) bool {
		return a.Code == b.Code && a.Peer != 0 && b.Peer != 0 && a.Peer != b.Peer && slices.Equal(alsoFrom[a], alsoFrom[b]) &&
			alike(a, b, a.WayOut, b.WayOut)
	}
	sameText := func(a, b event.Reason) bool {
		return firstWord(a) != firstWord(b) && alike(a, b, predicate(a), predicate(b))
	}
	for _, group := range groupBy(reasons, sameAdvice) {
		slices.SortStableFunc(group, func(a, b event.Reason) int { return strings.Compare(a.Text, b.Text) })
		texts, label := groupBy(group, sameText), "      way out: "
		for _, same := range texts {
			text := same[0].Text
			if len(same) > 1 {
				text = "each of " + wording.List(collect(same, subject)) + merge(same, predicate)
			}
			if severity := same[0].Severity; severity != "" {
				text += " [" + string(severity) + "]"
			}
			fmt.Fprintln(w, Wrap("  - ", "    ", text))
		}
		if len(texts) > 1 {
			label = "      way out for each: "
		}
		if group[0].WayOut != "" {
			fmt.Fprintln(w, Wrap(label, "        ", merge(group, func(r event.Reason) string { return r.WayOut })))
		}
		if names := alsoFrom[group[0]]; len(names) > 0 {
			fmt.Fprintln(w, Wrap("      also reported by: ", "        ", wording.List(slices.Sorted(slices.Values(names)))))
		}
	}
}

// groupBy splits reasons into groups in which same holds for each pair. It keeps their order.
func groupBy(reasons []event.Reason, same func(a, b event.Reason) bool) (groups [][]event.Reason) {
	for _, r := range reasons {
		fits := func(group []event.Reason) bool {
			return !slices.ContainsFunc(group, func(o event.Reason) bool { return !same(o, r) })
		}
		if i := slices.IndexFunc(groups, fits); i >= 0 {
			groups[i] = append(groups[i], r)
		} else {
			groups = append(groups, []event.Reason{r})
		}
	}
	return groups
}

// firstWord returns the first word of r's text. In most reasons about a member, that is the member's name.
func firstWord(r event.Reason) string {
	name, _, _ := strings.Cut(r.Text, " ")
	return name
}

// subject returns the first word of r's text, with the address if that follows.
func subject(r event.Reason) string {
	if long := firstWord(r) + " at " + r.Addr; strings.HasPrefix(r.Text, long+" ") {
		return long
	}
	return firstWord(r)
}

// predicate returns the part of r's text that follows its subject.
func predicate(r event.Reason) string { return r.Text[len(subject(r)):] }

// token matches a command in backquotes, a word without the punctuation after it, or any other character.
var token = regexp.MustCompile("`[^`]*`|[^\\s`]*[^\\s`,;:.]|(?s:.)")

// alike reports whether the text x of reason a and the text y of reason b differ only in the name, ID and address of
// the members that the reasons are about. It compares token by token, because a name such as "a" is also a word.
//
// Comparing texts is fragile, but event.Reason has no field that identifies its template.
func alike(a, b event.Reason, x, y string) bool {
	words := func(s string) []string { return token.FindAllString(strings.ReplaceAll(s, "`", " "), -1) }
	return slices.EqualFunc(words(x), words(y), func(p, q string) bool {
		return p == q || p == firstWord(a) && q == firstWord(b) || p == a.Addr && q == b.Addr || p == a.Peer.String() && q == b.Peer.String()
	}) && len(token.FindAllString(x, -1)) == len(token.FindAllString(y, -1))
}

// merge returns one text for reasons whose texts are alike. It writes "each" for the names of the members, and repeats
// a command for each member, so that the operator can copy it.
func merge(reasons []event.Reason, text func(event.Reason) string) string {
	tokens := token.FindAllString(text(reasons[0]), -1)
	for i, first := range tokens {
		switch all := collect(reasons, func(r event.Reason) string { return token.FindAllString(text(r), -1)[i] }); {
		case len(all) == 1:
		case first == firstWord(reasons[0]):
			tokens[i] = "each"
		default:
			tokens[i] = strings.Join(all, " or ")
		}
	}
	return strings.Join(tokens, "")
}

// collect returns the distinct results of part for the reasons.
func collect(reasons []event.Reason, part func(event.Reason) string) (parts []string) {
	for _, r := range reasons {
		if p := part(r); !slices.Contains(parts, p) {
			parts = append(parts, p)
		}
	}
	return parts
}
