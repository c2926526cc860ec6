package diagnose

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

var rewrite = flag.Bool("rewrite", false, "write the tables of docs/why.md")

const page = "../../docs/why.md"

// TestDocs: docs/why.md has the table of this package.
func TestDocs(t *testing.T) {
	have, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	want := string(have)
	for _, section := range table {
		begin := strings.Index(want, "\n## "+section.title+"\n")
		if begin < 0 {
			t.Fatalf("%s has no heading %q", page, section.title)
		}
		rows := regexp.MustCompile(`(?s)\|---\|---\|---\|\n(\|[^\n]*\n)*`).FindStringIndex(want[begin:])
		want = want[:begin+rows[0]] + "|---|---|---|\n" + markdown(section.rows) + want[begin+rows[1]:]
	}
	switch {
	case want == string(have):
	case *rewrite:
		err = os.WriteFile(page, []byte(want), 0o644)
	default:
		t.Errorf("%s differs from the table: run go test ./internal/diagnose -rewrite", page)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// markdown returns one line for each code.
func markdown(rows []row) string {
	var codes []string
	texts, waysOut := map[string]string{}, map[string]string{}
	add := func(to map[string]string, code, text string) {
		text = fact.ReplaceAllStringFunc(text, italic)
		if to[code] != "" && text != "" {
			text = "<br>" + text
		}
		to[code] += text
	}
	for _, r := range rows {
		code, _, _ := strings.Cut(r.key, ":")
		if texts[code] == "" {
			codes = append(codes, code)
		}
		add(texts, code, r.text)
		add(waysOut, code, r.wayOut)
	}
	var b strings.Builder
	for _, code := range codes {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", code, texts[code], waysOut[code])
	}
	return b.String()
}

var fact = regexp.MustCompile(`\{[^}]+\}`)

// italic returns {name} as *name*, and {name:noun} as *name* nouns.
func italic(fact string) string {
	name, noun, _ := strings.Cut(strings.Trim(fact, "{}"), ":")
	if noun == "" || name == noun+"s" {
		return "*" + name + "*"
	}
	return "*" + name + "* " + noun + "s"
}

var (
	argument = regexp.MustCompile(`(?:diagnose\.|[ {])(?:Reason\(|Refused\([^",]+, |About\([^",]+, [^",]+, )"([a-z_:]+)"`)
	constant = regexp.MustCompile(`\b(?:why|code)[A-Z]\w* += "([a-z_]+)"`)
)

// TestCodes: the table has each code that the other packages use.
func TestCodes(t *testing.T) {
	found := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		src, err := os.ReadFile(path)
		codes := argument.FindAllStringSubmatch(string(src), -1)
		if strings.HasSuffix(path, "formation/founders.go") || strings.HasSuffix(path, "membership/why.go") {
			codes = append(codes, constant.FindAllStringSubmatch(string(src), -1)...)
		}
		for _, m := range codes {
			if _, ok := rows[m[1]]; !ok {
				t.Errorf("%s: the table has no reason %q", path, m[1])
			}
			found++
		}
		return err
	})
	if err != nil || found < 50 {
		t.Fatalf("found only %d codes: %v", found, err)
	}
}

// TestReason: facts replace their names, and parts are filled with the same facts.
func TestReason(t *testing.T) {
	r := Reason("voter_silent", "member", "n3", "name", "n3", "does not respond", Part("absent:silent"), "silent", 90*time.Second,
		"a learner replaces it or not", Part("substitute:none"), "start it again", Part("again:start"))
	if want := "n3 is a voter and has not responded for 1m30s; no learner is ready to take its place"; r.Code != "voter_silent" || r.Text != want {
		t.Errorf("got %+v, want the text %q", r, want)
	}
}
