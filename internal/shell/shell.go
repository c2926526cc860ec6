// Package shell quotes the arguments of commands that muster prints for an operator to run.
package shell

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// plainWord matches a word that needs no quotes. zsh expands an equals sign at the start of a word.
var plainWord = regexp.MustCompile(`^([\pL\pN_@%+:,./-]=*)+$`)

// Quote returns s as one word for a shell.
func Quote(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// QuoteBytes is like Quote, but the result has only printable characters.
func QuoteBytes(key []byte) string {
	isControl := func(r rune) bool { return !strconv.IsGraphic(r) }
	if word := Quote(string(key)); utf8.Valid(key) && !strings.ContainsFunc(word, isControl) {
		return word
	}
	var b strings.Builder
	for _, c := range key {
		if c < ' ' || c > '~' || c == '\'' || c == '\\' {
			fmt.Fprintf(&b, `\%03o`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}
