package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// read returns what ReadYAML finds in a file with the given text, on one line. The error includes any warning.
func read(t *testing.T, text string, likeEtcd bool) (string, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var warn func(error)
	var warning error
	if likeEtcd {
		warn = func(err error) { warning = err }
	}
	top, err := ReadYAML(path, warn)
	return describe(top), errors.Join(err, warning)
}

func describe(n *yaml.Node) string {
	if n == nil || IsNull(n) {
		return "unset"
	}
	var parts []string
	for _, child := range n.Content {
		parts = append(parts, describe(child))
	}
	forms := map[yaml.Kind]string{yaml.ScalarNode: "%s", yaml.SequenceNode: "[%s]", yaml.MappingNode: "{%s}"}
	return fmt.Sprintf(forms[n.Kind], n.Value+strings.Join(parts, " "))
}

func TestAliasesAndMergesAreResolved(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "unset",
		"---\n...\n---\n":                     "unset",
		"null\n":                              "unset",
		"a: &x 1\nb: *x\nc: [*x, 2]\n":        "{a 1 b 1 c [1 2]}",
		"a: &x [1, 2]\nb: *x\n":               "{a [1 2] b [1 2]}",
		"a: &x b\n*x : 1\n":                   "{a b b 1}",
		"a: &x 1\nb: &x 2\nc: *x\n":           "{a 1 b 2 c 2}",
		"a: &x ~\nb: *x\nc: '~'\nd: \"null\"": "{a unset b unset c ~ d null}",
		"a: [1, ~]\nb: [null]\nc: []\n":       "{a [1] b unset c []}",
		"<<: {a: 1, b: 1}\na: 2\nb: ~\n":      "{a 2 b unset}",
		"<<: [{a: 1}, {a: 2, b: 2}]\n":        "{a 1 b 2}",
		"a: &x {<<: {b: 1}}\nc: {<<: *x}\n":   "{a {b 1} c {b 1}}",
		"'<<': 1\n":                           "{<< 1}",
		"a: |\n  ---\n":                       "{a ---\n}",
	} {
		for _, likeEtcd := range []bool{false, true} {
			for _, form := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), "---\n" + text + "\n...\n", text + "\n---\n"} {
				if got, err := read(t, form, likeEtcd); err != nil || got != want {
					t.Errorf("%q: got %q (%v), want %q", form, got, err, want)
				}
			}
		}
	}
}

func TestFileIsReadWholeOrRefused(t *testing.T) {
	nested := "a0: &a0 [x, x]\n"
	for i := range 70 {
		nested += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	long := "a: &x " + strings.Repeat("x", 100<<10) + "\nb: [" + strings.Repeat("*x, ", 1000) + "]\n"
	for text, want := range map[string]string{
		"a: 1\n---\nb: 2\n":         "file:2: a further YAML document",
		"a: 1\n---\n---\nb: 2\n":    "file:3: a further YAML document",
		"---\n---\nb: 2\n":          "file:2: a further YAML document",
		"a: 1\r\n--- {b: 2}\r\n":    "file:2: a further YAML document",
		"a: 1\n...\nb: 2\n":         "file:3: the YAML document has ended",
		" a: 1\nb: 2\n":             "file:2: the YAML document has ended",
		"{a: 1}\nb: 2\n":            "file:2: the YAML document has ended",
		"a: 1\n---\nb: [\n":         "file: yaml: line 3",
		"a: 1\nb: &x [*x]\n":        "file:2: the alias *x is part of its own value",
		"a: &x\n  b:\n    <<: *x\n": "file:3: the alias *x is part of its own value",
		"a: {b: 1}\na: {c: 2}\n":    `file:2: key "a" is given twice, first in line 1`,
		"a:\n  b: 1\n  b:\n":        `file:3: key "b" is given twice, first in line 2`,
		"<<: 1\n":                   "file:1: <<: want lines",
		"[a]: 1\n":                  "file:1: want a name as the key",
		nested:                      "file:20: aliases and merges expand the file",
		long:                        "file:2: aliases and merges expand the file",
	} {
		for _, likeEtcd := range []bool{false, true} {
			if _, err := read(t, text, likeEtcd); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%.40q: got %v, want %s", text, err, want)
			}
		}
	}
}

// A file that works with etcd must mean the same to muster.
func TestLastValueWinsOnlyInEtcdsFile(t *testing.T) {
	for _, tt := range []struct{ text, own, etcd string }{
		{"a: 1\na: 2\n", `file:2: key "a" is given twice, first in line 1`, "{a 2}"},
		{"a:\n'a': 2\n", `file:2: key "a" is given twice, first in line 1`, "{a 2}"},
		{"<<: {a: 1}\n<<: {a: 2}\n", `file:2: key "<<" is given twice, first in line 1`, "{a 2}"},
		{"a: 1\n<<: {a: 2}\n", "{a 1}", "{a 2}"},
		{"a: {b: 1, c: ~}\na: {b: 2}\n", `file:2: key "a" is given twice, first in line 1`, "{a {b 2}}"},
	} {
		for likeEtcd, want := range map[bool]string{false: tt.own, true: tt.etcd} {
			if got, err := read(t, tt.text, likeEtcd); got != want && (err == nil || !strings.Contains(err.Error(), want)) {
				t.Errorf("%q: got %q (%v), want %s", tt.text, got, err, want)
			}
		}
	}
}
