// Package diagnose explains what a node or a cluster waits for, and what ends
// the wait.
//
// [Why] and [Survey] are pure functions from the [State] of a node to reasons. The
// codes, texts and ways out of all reasons are in table.go, from which a test writes
// the tables of docs/why.md.
//
// The packages in internal/core know a reason as a result of their own decisions. They
// name its row of the table and pass the facts to [Reason].
package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// Part names a phrase in the map parts. If the value of a fact is a Part, that phrase is
// inserted.
type Part string

// Reason returns the reason in the row of the table that is called key. Facts are
// names and values in turn, as in log/slog. They replace the names in braces in
// the row's text and way out; facts that the row doesn't mention are ignored.
//
// The key is the code of the reason. A code with several rows has keys such as
// "voter_stalled:now".
func Reason(key string, facts ...any) event.Reason {
	code, _, _ := strings.Cut(key, ":")
	r, ok := rows[key]
	if !ok {
		r = rows[code]
	}
	return event.Reason{Code: code, Text: fill(r.text, facts), WayOut: fill(cmp.Or(r.wayOut, rows[code].wayOut), facts)}
}

// About returns a [Reason] about the node id at addr.
func About(id cluster.NodeID, addr, key string, facts ...any) event.Reason {
	r := Reason(key, facts...)
	r.Peer, r.Addr = id, addr
	return r
}

// Refused returns the [Reason] why a request about the member id is refused.
func Refused(id cluster.NodeID, key string, facts ...any) *event.Reason {
	r := About(id, "", key, append(facts, "ID", id)...)
	return &r
}

// Fix returns the phrase that says what to do about a refused connection. The phrase may need
// the fact "name", the name of the refused member.
func Fix(code wire.RefusalCode) Part {
	if fix := Part("fix:" + code); parts[fix] != "" {
		return fix
	}
	return "fix"
}

// WayOut returns what an operator can do about a refused connection. name is the name of
// the refused member.
func WayOut(code wire.RefusalCode, name string) string {
	return value("fix", []any{"fix", Fix(code), "name", name})
}

// fill replaces the names of facts in text by their values.
func fill(text string, facts []any) string {
	before, rest, found := strings.Cut(text, "{")
	if !found {
		return text
	}
	var b strings.Builder
	for ; found; before, rest, found = strings.Cut(rest, "{") {
		b.WriteString(before)
		var name string
		name, rest, _ = strings.Cut(rest, "}")
		b.WriteString(value(name, facts))
	}
	b.WriteString(before)
	return b.String()
}

// value returns the value of a fact as text. With a name such as "voters:voter",
// it returns the number and the noun, as in "3 voters".
func value(name string, facts []any) string {
	name, noun, counted := strings.Cut(name, ":")
	for i := 0; i+1 < len(facts); i += 2 {
		if facts[i] != name {
			continue
		}
		switch v := facts[i+1].(type) {
		case string:
			return v
		case Part:
			return fill(parts[v], facts)
		case time.Duration:
			return event.Span(v.Milliseconds())
		case []string:
			return List(v)
		case int:
			if counted {
				return event.Count(v, noun)
			}
		}
		return fmt.Sprint(facts[i+1])
	}
	return "{" + name + "}"
}

// List returns words as an enumeration, such as "a, b and c".
func List(words []string) string {
	switch n := len(words); n {
	case 0:
		return "none"
	case 1:
		return words[0]
	default:
		return strings.Join(words[:n-1], ", ") + " and " + words[n-1]
	}
}

// Names returns the names of members, sorted, as an enumeration.
func Names(names []string) string { return List(slices.Sorted(slices.Values(names))) }
