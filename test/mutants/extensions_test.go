package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const extensionsPage = "../../docs/internals/raft-extensions.md"

// TestEveryRaftExtensionIsChecked checks that each extension on the page is in the page's first table, has a safety
// argument, and names invariants and mutants that exist.
func TestEveryRaftExtensionIsChecked(t *testing.T) {
	page := strings.ReplaceAll(readText(t, extensionsPage), "\n  ", " ") // each list item on one line
	invariants := listedInvariants(t, page)
	parts := strings.Split(page, "\n### ")
	overview, sections := parts[0], parts[1:]
	if rows := strings.Count(overview, "\n| ["); rows == 0 || rows != len(sections) {
		t.Errorf("the first table has %d rows for %d sections", rows, len(sections))
	}
	for _, section := range sections {
		title, _, _ := strings.Cut(section, "\n")
		t.Run(title, func(t *testing.T) {
			if !strings.Contains(overview, "\n| ["+title+"](") {
				t.Error("the first table lacks this extension")
			}
			if !strings.Contains(section, "\n**Safety.** ") {
				t.Error("the section has no safety argument")
			}
			for _, name := range listItem(t, section, "Invariants") {
				if !invariants[name] {
					t.Errorf("the table of invariants lacks %q", name)
				}
			}
			for _, name := range listItem(t, section, "Mutants") {
				if _, err := os.Stat(filepath.Join("testdata", strings.Trim(name, "`")+suffix)); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// invariantRow matches a row of the table of invariants, and captures the name, the checking function and its file.
var invariantRow = regexp.MustCompile("(?m)^\\| ([^|]+) \\|[^|]+\\| \\[`(\\w+)`\\]\\((.+)\\) \\|$")

// listedInvariants returns the names in the page's table of invariants. It checks that each row links to a method of
// the simulator that can fail a run.
func listedInvariants(t *testing.T, page string) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	for _, row := range invariantRow.FindAllStringSubmatch(page, -1) {
		name, method, file := row[1], row[2], row[3]
		source := readText(t, filepath.Join(filepath.Dir(extensionsPage), file))
		body := regexp.MustCompile(`(?s)\nfunc \([^)]+\) ` + method + `\(.*?\n}\n`).FindString(source)
		if !strings.Contains(body, ".fail(") {
			t.Errorf("invariant %q: %s has no method %s that fails a run", name, file, method)
		}
		names[name] = true
	}
	return names
}

// listItem returns the comma-separated values in a section's line "- LABEL: a, b".
func listItem(t *testing.T, section, label string) []string {
	t.Helper()
	_, rest, ok := strings.Cut(section, "\n- "+label+": ")
	if !ok {
		t.Fatalf("the section has no list %q", label)
	}
	line, _, _ := strings.Cut(rest, "\n")
	return strings.Split(line, ", ")
}

func readText(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
