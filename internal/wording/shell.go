package wording

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

// plainWord matches a word that needs no quotes. zsh expands an equals sign at the start of a word.
var plainWord = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([\pL\pN_@%+:,./-]=*)+$`)
})

// ShellQuote returns s as one word for a shell.
func ShellQuote(s string) string {
	if plainWord().MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// ShellQuoteBytes is like Quote, but the result has only printable characters.
func ShellQuoteBytes(key []byte) string {
	isControl := func(r rune) bool { return !strconv.IsGraphic(r) }
	if word := ShellQuote(string(key)); utf8.Valid(key) && !strings.ContainsFunc(word, isControl) {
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
