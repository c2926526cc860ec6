// Package wording names settings and commands in the words of the program that runs the node. It also quotes the
// arguments of commands for a shell.
//
// A message is written for `muster serve`, with each flag in braces: "set {--seeds}". [Expand] turns that
// into "set Config.Seeds", "set --seeds" or "set --initial-cluster". Only templates are expanded, before
// any value is inserted, so a user's key or path is never changed.
//
// Members of one cluster may run in different programs. A text that another node shows as part of its own
// message, such as the cause of a refusal, must therefore name no setting.
package wording

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/dustin/go-humanize/english"
)

// Program identifies the kind of program that hosts a node, so that messages can be worded for its users.
type Program int32

// The kinds of programs.
const (
	Embedder  Program = iota // a Go program that imports the library or package server; the default
	Serve                    // the muster command
	EtcdFlags                // `muster serve --etcd-flags`
	Container                // the muster command in its container image
)

var current atomic.Int32

// SetProgram states which program this process is. The muster command calls it before it does anything else.
func SetProgram(p Program) { current.Store(int32(p)) }

// Expand replaces each placeholder in template, such as {--seeds}, with the running program's name for that setting: a
// flag or a Config field. The template must not contain user input.
func Expand(template string) string { return Program(current.Load()).Expand(template) }

// Expand replaces each setting in template, such as {--seeds}, by the flag or Config field that program p has for it.
// Braces that name no setting stay as they are.
func (p Program) Expand(template string) string { return replacers[p]().Replace(template) }

// Sprintf is like [fmt.Sprintf], but first replaces settings such as {--seeds} in format; see [Expand].
func Sprintf(format string, args ...any) string { return Errorf(format, args...).Error() }

// Errorf is like [fmt.Errorf], but first replaces settings such as {--seeds} in format; see [Expand].
func Errorf(format string, args ...any) error {
	if false {
		_ = fmt.Errorf(format, args...) // makes go vet check the callers' arguments
	}
	return fmt.Errorf(Expand(format), args...)
}

// OwnFlag returns the name to use in messages for a `muster serve` flag with no etcd equivalent. Use it when the flag
// isn't known until run time.
func OwnFlag(name string) string {
	return names{flag: "--" + name, etcd: variable}.in(Program(current.Load()))
}

// Name is a template that names a setting, such as "{--seeds}". It is expanded when it is printed.
type Name string

// String returns the setting's name as the running program spells it.
func (n Name) String() string { return Expand(string(n)) }

// Error is an error whose text is a template that is expanded on use. It suits package-level variables, which are
// initialized before [SetProgram] is called.
type Error string

// Error returns the text, with each setting named as the running program names it.
func (e Error) Error() string { return Expand(string(e)) }

var replacers = [...]func() *strings.Replacer{
	sync.OnceValue(Embedder.replacer), sync.OnceValue(Serve.replacer),
	sync.OnceValue(EtcdFlags.replacer), sync.OnceValue(Container.replacer),
}

func (p Program) replacer() *strings.Replacer {
	var pairs []string
	for _, s := range settings {
		pairs = append(pairs, "{"+s.flag+"}", s.in(p))
	}
	switch p {
	case Embedder:
		for _, c := range calls {
			pairs = append(pairs, c.command, c.call)
		}
	case Container:
		pairs = append(pairs, TokenSteps, containerTokenSteps)
	case Serve, EtcdFlags:
	}
	return strings.NewReplacer(pairs...)
}

// in returns the name of the setting in program p.
func (n names) in(p Program) string {
	flag := n.flag[strings.Index(n.flag, "--"):] // without the command
	switch {
	case p == Embedder && n.field != noField:
		return n.field
	case p != EtcdFlags || n.etcd == same:
		return flag
	case n.etcd == variable:
		return "MUSTER_" + strings.ToUpper(strings.ReplaceAll(flag[2:], "-", "_"))
	}
	return n.etcd
}

// List returns words as an enumeration, such as "a, b and c".
func List(words []string) string { return cmp.Or(english.WordSeries(words, "and"), "none") }
