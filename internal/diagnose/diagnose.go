// Package diagnose explains what a node or a cluster waits for, and what ends the wait.
//
// Each explanation is an [event.Reason]: a code, a text, and advice for the operator. [Why]
// and [Survey] are pure functions from the [State] of a node to reasons. The message
// templates of all reasons are in table_*.go, from which a test writes the tables of
// docs/why.md.
//
// The packages in internal/core already know why they wait. They call [Reason] with the
// name of a template and the values for its placeholders.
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

// Part is the name of a reusable phrase in table_parts.go. If a Part is passed to [Reason] as the
// value of a placeholder, the phrase is inserted instead of its name.
type Part string

// Reason builds an explanation for operators from a message template in the table.
//
// The key argument selects the template. It is a reason code, with a suffix if the code has
// several templates, as in "voter_stalled:now". The remaining arguments are name-value
// pairs, as in log/slog. Each value replaces the placeholder {name} in the template. Pairs
// without a placeholder are ignored.
func Reason(key string, facts ...any) event.Reason {
	code, _, _ := strings.Cut(key, ":")
	r, ok := rows[key]
	if !ok {
		r = rows[code]
	}
	text, wayOut := cmp.Or(r.text, rows[code].text), cmp.Or(r.wayOut, rows[code].wayOut)
	return event.Reason{Code: code, Text: fill(text, facts), WayOut: fill(wayOut, facts)}
}

// About fills in a message template like [Reason], and adds the ID and address of the node
// that the message concerns.
func About(id cluster.NodeID, addr, key string, facts ...any) event.Reason {
	r := Reason(key, facts...)
	r.Peer, r.Addr = id, addr
	return r
}

// Refused explains why a request that concerns the member with the given ID is refused. It
// fills in a message template like [Reason], and supplies the value for {ID}.
func Refused(id cluster.NodeID, key string, facts ...any) *event.Reason {
	r := About(id, "", key, append(facts, "ID", id)...)
	return &r
}

// Fix returns the name of the phrase that tells an operator how to fix a refused
// connection. The phrase may contain the placeholder {name}, for the refused member's name.
func Fix(code wire.RefusalCode) Part {
	if fix := Part("fix:" + code); adviceParts[fix] != "" {
		return fix
	}
	return "fix"
}

// WayOut returns what an operator can do about a refused connection. name is the name of
// the refused member.
func WayOut(code wire.RefusalCode, name string) string {
	return value("fix", []any{"fix", Fix(code), "name", name})
}

// fill replaces each {name} placeholder in text with its value. The second argument holds
// alternating names and values. A value in a command, between backquotes, is quoted for the
// shell if necessary.
func fill(text string, facts []any) string {
	before, rest, found := strings.Cut(text, "{")
	if !found {
		return text
	}
	var b strings.Builder
	backquotes := 0
	for ; found; before, rest, found = strings.Cut(rest, "{") {
		b.WriteString(before)
		var name string
		name, rest, _ = strings.Cut(rest, "}")
		v := value(name, facts)
		if backquotes += strings.Count(before, "`"); backquotes%2 == 1 {
			v = ShellWord(v)
		}
		b.WriteString(v)
	}
	b.WriteString(before)
	return b.String()
}

// value returns the text for a template placeholder, looked up in a list of alternating
// names and values. A placeholder for a number may add a noun after a colon: "voters:voter"
// yields "1 voter" or "3 voters".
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
			return fill(cmp.Or(parts[v], adviceParts[v]), facts)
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

// Names returns the names of members, sorted, in the form "a, b and c".
func Names(names []string) string { return List(slices.Sorted(slices.Values(names))) }
