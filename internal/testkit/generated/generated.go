// Package generated lets tests keep the generated parts of the documentation in sync with the code.
package generated

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Block checks that the page contains the given text between the lines "<!-- generated: NAME -->" and "<!-- end -->".
// The page's path is relative to the module root. With TEST_WRITE_DOCS=1, Block updates the page instead; `make docs`
// sets that variable and runs the tests whose names end in IsGenerated.
func Block(t *testing.T, page, name, text string) {
	t.Helper()
	file := filepath.Join(moduleRoot(t), page)
	have, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	begin, end := "<!-- generated: "+name+" -->", "<!-- end -->"
	before, rest, _ := strings.Cut(string(have), begin)
	_, after, ok := strings.Cut(rest, end)
	want := before + begin + "\n\n" + strings.TrimSpace(text) + "\n\n" + end + after
	switch {
	case !ok:
		t.Errorf("%s lacks the lines %s and %s", page, begin, end)
	case want == string(have):
	case os.Getenv("TEST_WRITE_DOCS") == "":
		t.Errorf("the part %q of %s is out of date: run `make docs`", name, page)
	default:
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func moduleRoot(t *testing.T) string {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatalf("found no go.mod: %v", err)
	return ""
}

// word matches text that stays on one line: a word, or a code span with its punctuation.
var word = regexp.MustCompile("(`[^`]*`|\\S)+")

// Wrap returns text as a paragraph of at most 100 columns. first is the prefix of the first line, rest that of the others.
func Wrap(first, rest, text string) string {
	lines, line, space := "", first, ""
	for _, w := range word.FindAllString(text, -1) {
		if space != "" && len(line)+1+len(w) > 100 {
			lines, line, space = lines+line+"\n", rest, ""
		}
		line, space = line+space+w, " "
	}
	return lines + line + "\n"
}

// Header returns the first lines of a table in Markdown.
func Header(titles ...string) string {
	return Row(titles...) + strings.Repeat("|---", len(titles)) + "|\n"
}

// Row returns a line of a table in Markdown.
func Row(cells ...string) string {
	row := "|"
	for _, cell := range cells {
		row += " " + strings.ReplaceAll(cell, "|", `\|`) + " |"
	}
	return strings.Join(strings.Fields(row), " ") + "\n"
}

// Code formats the non-empty texts as a comma-separated list of Markdown code spans.
func Code(texts ...string) string {
	var all []string
	for _, text := range texts {
		if text != "" {
			all = append(all, "`"+text+"`")
		}
	}
	return strings.Join(all, ", ")
}
