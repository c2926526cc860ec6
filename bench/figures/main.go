// Figures writes the pictures in docs, and the tables of bench/README.md, from the samples in bench/results.
// It must run in the directory bench.
//
// With result files of the soak test as arguments, it only prints their picture, even if the test has failed. With
// -large and result files of the suite large, it only prints their tables.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/bench/internal/largestore"
	"github.com/musterhq/muster/bench/internal/measure"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == "-large" {
		reports, err := readLarge(os.Args[2:])
		if err != nil {
			log.Fatal(err)
		}
		fmt.Print(largestore.Tables(reports))
		return
	}
	if len(os.Args) > 1 {
		runs, err := readSoak(os.Args[1:]...)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Print(soakPicture(runs))
		return
	}
	files, err := generate()
	if err != nil {
		log.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			log.Fatal(err)
		}
	}
}

// results are the reports of `make bench-results`.
type results struct {
	puts, requests, costs, limits, library                 []*measure.Report
	rates, delays, idle, fill, expiry, large, controlPlane []*measure.Report
	floods, snapshots, batches                             []*measure.Report

	about map[string]measure.About // by the name of the file, except for the suite large
}

// generate returns the content of each generated file, by name.
func generate() (map[string]string, error) {
	r, err := readResults()
	if err != nil {
		return nil, err
	}
	old, err := os.ReadFile("README.md")
	if err != nil {
		return nil, err
	}
	page := string(old)
	for name, text := range r.tables() {
		begin, end := "<!-- generated: "+name+" -->\n", "<!-- end -->\n"
		before, rest, _ := strings.Cut(page, begin)
		_, after, found := strings.Cut(rest, end)
		if !found {
			return nil, fmt.Errorf("README.md lacks the lines %q and %q", begin, end)
		}
		page = before + begin + "\n" + text + "\n" + end + after
	}
	files := map[string]string{"README.md": page, "../docs/figures.svg": picture(r.groups())}
	files["../docs/soak.svg"], err = publishedSoak("results/soak.json")
	return files, err
}

// readResults reads the results, and returns an error unless they are complete.
func readResults() (results, error) {
	r := results{about: map[string]measure.About{}}
	for name, reports := range map[string]*[]*measure.Report{
		"requests": &r.requests, "costs": &r.costs, "limits": &r.limits, "library": &r.library,
		"rates": &r.rates, "delays": &r.delays, "idle": &r.idle, "fill": &r.fill, "expiry": &r.expiry,
		"controlplane": &r.controlPlane, "floods": &r.floods, "snapshots": &r.snapshots, "puts": &r.puts,
		"batches": &r.batches,
	} {
		text, err := os.ReadFile("results/" + name + ".json")
		if err != nil {
			return r, fmt.Errorf("%w; run make bench-results", err)
		}
		if err := json.Unmarshal(text, reports); err != nil {
			return r, fmt.Errorf("%s: %w", name, err)
		}
		if len(*reports) == 0 {
			return r, fmt.Errorf("%s: the file has no reports", name)
		}
		for _, report := range *reports {
			if len(report.Failed) > 0 {
				return r, fmt.Errorf("%s: measurements have failed: %v", name, report.Failed)
			}
		}
		r.about[name] = (*reports)[0].About
	}
	files, err := filepath.Glob("results/large*.json")
	if err == nil {
		r.large, err = readLarge(files)
	}
	return r, err
}

// readLarge reads results of the suite large. Their tables name their own commit, and show failed steps.
func readLarge(files []string) (all []*measure.Report, _ error) {
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		var reports []*measure.Report
		if err := json.Unmarshal(text, &reports); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		all = append(all, reports...)
	}
	return all, nil
}
