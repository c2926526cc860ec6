// Package diagnose explains what a node or a cluster waits for, and what ends the wait.
//
// Each explanation is an [event.Reason]: a code, a text, and advice for the operator. The files table_*.go define a
// function for each message, so the compiler checks its name and its arguments. A test writes the lists in
// docs/reference/why.md from those files.
//
// The advice names settings and commands through package wording. The text must not name any, because other nodes quote
// it.
//
// The packages in internal/core already know why they wait, and call these functions. [Why] and [Survey] derive further
// reasons from the [State] of a node.
package diagnose

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
)

// Reason is short for [event.Reason].
type Reason = event.Reason

// Advice is a step that an operator can take. It is inserted into the part of a [Reason] that says how to fix the
// problem.
type Advice string

// About returns r with the ID and address of the node that r concerns.
func About(id cluster.NodeID, addr string, r Reason) Reason {
	r.Peer, r.Addr = id, addr
	return r
}

// firstMessage holds the templates of the first message that was defined for each code.
var firstMessage = map[string]Reason{}

// reason defines a message. It returns a function of type F that fills in the templates text
// and wayOut. An empty template is taken from the first message with the same code.
//
// F has one parameter for each {placeholder}, with the same name, in the order in which the
// placeholders first appear. TestParameters checks that.
func reason[F any](code, text, wayOut string) F {
	first, ok := firstMessage[code]
	if !ok {
		firstMessage[code] = Reason{Text: text, WayOut: wayOut}
	}
	text, wayOut = cmp.Or(text, first.Text), cmp.Or(wayOut, first.WayOut)
	return function[F](func(values []reflect.Value) any {
		a := arguments{values, placeholders(text + wayOut)}
		severity, _ := reasoncode.Severity(code)
		return Reason{Code: code, Severity: event.Severity(severity), Text: a.fill(text), WayOut: a.fill(wording.Expand(wayOut))}
	})
}

// advice is like [reason], but builds a function that returns an [Advice].
func advice[F any](text string) F {
	return function[F](func(values []reflect.Value) any {
		a := arguments{values, placeholders(text)}
		return Advice(a.fill(wording.Expand(text)))
	})
}

// function builds a function of type F that calls body with its arguments. Hundreds of these functions are built when a
// program starts, so callers should parse their templates in body, not in advance.
func function[F any](body func([]reflect.Value) any) F {
	return reflect.MakeFunc(reflect.TypeFor[F](), func(in []reflect.Value) []reflect.Value {
		return []reflect.Value{reflect.ValueOf(body(in))}
	}).Interface().(F)
}

// placeholders returns the names of the values in template, in the order of their first appearance.
func placeholders(template string) (names []string) {
	for _, rest := range strings.Split(template, "{")[1:] {
		name := rest[:strings.IndexAny(rest, ":}")]
		isSetting := strings.Contains(name, "--")
		if !isSetting && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// arguments are the values for the placeholders of one message.
type arguments struct {
	values []reflect.Value
	names  []string // the placeholders; names[i] stands for values[i]
}

// fill replaces each placeholder in text with its value. A value in a command, between
// backquotes, is quoted for the shell if necessary.
func (a *arguments) fill(text string) string {
	var b strings.Builder
	backquotes := 0
	before, rest, found := strings.Cut(text, "{")
	for ; found; before, rest, found = strings.Cut(rest, "{") {
		b.WriteString(before)
		var placeholder string
		placeholder, rest, _ = strings.Cut(rest, "}")
		v := a.format(placeholder)
		if backquotes += strings.Count(before, "`"); backquotes%2 == 1 {
			v = wording.ShellQuote(v)
		}
		b.WriteString(v)
	}
	b.WriteString(before)
	return b.String()
}

// format returns the text for a placeholder. A placeholder for a number may add a noun after a
// colon: "voters:voter" yields "1 voter" or "3 voters".
func (a *arguments) format(placeholder string) string {
	name, noun, counted := strings.Cut(placeholder, ":")
	value := a.values[slices.Index(a.names, name)].Interface()
	switch v := value.(type) {
	case time.Duration:
		return units.Span(v.Milliseconds())
	case []string:
		return List(v)
	case int:
		if counted {
			return units.Count(v, noun)
		}
	}
	return fmt.Sprint(value)
}

// List is short for [wording.List].
func List(words []string) string { return wording.List(words) }

// Names returns the names of members, sorted, in the form "a, b and c".
func Names(names []string) string { return List(slices.Sorted(slices.Values(names))) }
