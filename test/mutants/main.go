// Command mutants tests the tests: it inserts known bugs of real systems and
// checks that the tests find each of them.
//
// Each bug is described by a file in testdata, see [mutant]: the bug, the
// system that had it, the change of the code, and the tests that must fail. The
// changes are made with go test -overlay, so the source files stay as they are.
//
// `make mutants` and `make mutants-fast` run this command in the root directory
// of the module. Unlike other mutation testers it makes no random changes.
//
//	go run ./test/mutants [-fast] [-all] [-only NAME,…] [-v]
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"
)

func main() {
	fast := flag.Bool("fast", false, "run only the mutants that are marked as fast")
	all := flag.Bool("all", false, "run every killer of a mutant, and report an error unless each one kills it")
	only := flag.String("only", "", "run only these mutants: names, separated by commas")
	verbose := flag.Bool("v", false, "print the output of the killers")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, options{*fast, *all, strings.FieldsFunc(*only, func(r rune) bool { return r == ',' }), *verbose}); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		stop()
		os.Exit(1)
	}
}

type options struct {
	fast, all bool
	only      []string
	verbose   bool
}

// run tests the selected mutants, and prints a line for each and a summary. It returns an error if a mutant survived or
// could not be tested.
func run(ctx context.Context, opt options) error {
	mutants, err := load("test/mutants/testdata")
	if err != nil {
		return err
	}
	mutants, err = choose(mutants, opt)
	if err != nil {
		return err
	}
	begun := time.Now()
	by := map[string]int{}
	var wrong []string
	fmt.Printf("%-28s %-9s %-*s %8s\n", "mutant", "killed by", width, "test, or seeds needed", "seconds")
	for _, m := range mutants {
		for _, o := range m.try(ctx, opt) {
			fmt.Printf("%-28s %-9s %-*s %8.1f\n", m.name, o.layer, width, o.by, o.took.Seconds())
			if o.killed {
				by[o.layer]++
			} else {
				wrong = append(wrong, m.name+": "+o.by)
			}
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	fmt.Printf("%d mutants in %.0f s; killed by layer: %s\n", len(mutants), time.Since(begun).Seconds(), counts(by))
	if len(wrong) > 0 {
		return fmt.Errorf("%d failed:\n  %s", len(wrong), strings.Join(wrong, "\n  "))
	}
	return nil
}

// choose returns the mutants that the options select.
func choose(mutants []mutant, opt options) ([]mutant, error) {
	for _, name := range opt.only {
		if !slices.ContainsFunc(mutants, func(m mutant) bool { return m.name == name }) {
			return nil, fmt.Errorf("there is no mutant %q", name)
		}
	}
	return slices.DeleteFunc(mutants, func(m mutant) bool {
		return opt.fast && !m.fast || len(opt.only) > 0 && !slices.Contains(opt.only, m.name)
	}), nil
}

func counts(by map[string]int) string {
	var parts []string
	for _, layer := range layers {
		if by[layer] > 0 {
			parts = append(parts, fmt.Sprintf("%s %d", layer, by[layer]))
		}
	}
	return strings.Join(parts, ", ")
}
