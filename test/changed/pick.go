package main

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// goTest is the command that runs tests. It disables Go's test cache, which doesn't see changes to the programs that
// many tests run. It skips go vet, because the linter includes it.
const goTest = "go test -count=1 -vet=off -timeout=30m"

// A plan lists the checks for a set of files, in the order in which they run.
type plan struct {
	steps     []step
	reminders []string
}

// A step is a check to run, together with the first changed file that triggered it.
type step struct {
	check
	cause string
}

// A packageSet maps each selected package's directory to the first changed file that caused its selection.
type packageSet map[string]string

func (s packageSet) add(cause string, dirs ...string) {
	for _, dir := range dirs {
		if s[dir] == "" {
			s[dir] = cause
		}
	}
}

// A picker collects checks and packages file by file, so that one command can test many packages.
type picker struct {
	plan
	tree     tree
	linted   packageSet
	tested   packageSet // including their slow tests
	imported packageSet // their importers get the quick tests, and are fuzzed
}

// pick returns the plan for the changed files.
func pick(t tree, files []string) plan {
	p := picker{tree: t, linted: packageSet{}, tested: packageSet{}, imported: packageSet{}}
	for _, file := range files {
		p.addFile(file)
	}
	// Run the package tests first, because they are the quickest way to find most mistakes.
	others := slices.DeleteFunc(slices.Clone(p.steps), func(s step) bool {
		return p.tested[s.dir] != "" // some tests of a package that is tested as a whole
	})
	p.steps = slices.Concat(p.testSteps(), p.lintSteps(), others, p.fuzzSteps())
	if p.has(fullCheck) {
		p.steps = slices.DeleteFunc(p.steps, func(s step) bool { return s.inFull })
	}
	return p.plan
}

// covered reports whether the file belongs to a package or matches a rule, so that its checks are known.
func covered(t tree, file string) bool {
	return t.owner(file) != "" || slices.ContainsFunc(rules, func(r rule) bool { return r.covers(file) })
}

func (r rule) covers(file string) bool { return matchAny(r.files, file) || matchAny(r.suite, file) }

// suiteOf returns the rule whose suite contains the package in dir, or nil.
func suiteOf(dir string) *rule {
	if i := slices.IndexFunc(rules, func(r rule) bool { return matchAny(r.suite, dir) }); i >= 0 {
		return &rules[i]
	}
	return nil
}

func (p *picker) addFile(file string) {
	cause := quote(file)
	p.tested.add(cause, strings.Fields(alwaysTested)...)
	if !covered(p.tree, file) {
		p.add(cause+", which no package or rule covers", fullCheck)
	}
	if dir := p.tree.owner(file); dir != "" {
		if !matchAny(kubernetesModules, dir) {
			p.linted.add(cause, dir)
		}
		if suiteOf(dir) == nil {
			p.tested.add(cause, dir)
		}
		if !isTest(file) {
			p.imported.add(cause, dir)
		}
	}
	for _, r := range rules {
		if r.covers(file) || isSource(file) && !isTest(file) && matchAny(r.code, file) {
			p.add(cause, r.run...)
			p.tested.add(cause, strings.Fields(r.tests)...)
			if r.remind != "" && !slices.Contains(p.reminders, r.remind) {
				p.reminders = append(p.reminders, r.remind)
			}
		}
	}
	if !isSource(file) && !matchAny("go.mod go.sum", file) { // tests write modules of their own
		p.addReaders(cause, file)
	}
}

// addReaders adds the tests that refer to the given file, such as tests that run the steps of a documentation page.
func (p *picker) addReaders(cause, file string) {
	for _, dir := range slices.Sorted(maps.Keys(p.tree)) {
		tests := p.tree[dir].readersOf(file)
		switch {
		case len(tests) == 0:
		case suiteOf(dir) != nil:
			p.add(cause, suiteOf(dir).run...)
		case slices.Contains(tests, ""): // any test may use the constant or helper
			p.tested.add(cause, dir)
		default:
			p.add(cause, testsOf(dir, "^("+strings.Join(tests, "|")+")$"))
		}
	}
}

func (p *plan) add(cause string, checks ...check) {
	for _, c := range checks {
		if !p.has(c) {
			p.steps = append(p.steps, step{c, cause})
		}
	}
}

func (p *plan) has(c check) bool {
	return slices.ContainsFunc(p.steps, func(s step) bool { return s.dir == c.dir && slices.Equal(s.args, c.args) })
}

func (p *picker) testSteps() []step {
	quick, vetted := packageSet{}, packageSet{}
	for _, changed := range slices.Sorted(maps.Keys(p.imported)) {
		for _, dir := range p.tree.importers(changed) {
			if suiteOf(dir) != nil {
				vetted.add(p.imported[changed], dir)
			} else if p.tested[dir] == "" {
				quick.add(p.imported[changed], dir)
			}
		}
	}
	test := func(env string) func(string) check {
		return func(module string) check {
			c := command(env + goTest)
			if module == "test/etcd" {
				c.args = append(c.args, "-p=1") // as in `make compat`
			}
			c.inFull = module == "." || moduleTargets[module].inFull
			return c
		}
	}
	steps := append(p.perModule(p.tested, test("TEST_SLOW=1 ")), p.perModule(quick, test(""))...)
	steps = slices.DeleteFunc(steps, func(s step) bool { return p.has(moduleTargets[s.dir]) })
	return append(steps, p.perModule(vetted, func(string) check { return command("go vet -tags=deploy") })...)
}

// fuzzSteps returns a step for the fuzz targets of the changed packages and their importers, if they have any.
func (p *picker) fuzzSteps() []step {
	fuzzed := maps.Clone(p.linted)
	for _, changed := range slices.Sorted(maps.Keys(p.imported)) {
		fuzzed.add(p.imported[changed], p.tree.importers(changed)...)
	}
	maps.DeleteFunc(fuzzed, func(dir, _ string) bool {
		return !slices.ContainsFunc(p.tree[dir].tests, func(name string) bool { return strings.HasPrefix(name, "Fuzz") })
	})
	return p.perModule(fuzzed, func(string) check { return command("test/fuzz") })
}

func (p *picker) lintSteps() []step {
	const linter = "bin/golangci-lint"
	steps := p.perModule(p.linted, func(module string) check {
		program, _ := filepath.Rel(module, linter) // both paths are relative to the root, so this can't fail
		// The linter needs no flags: it finds .golangci.yml in a parent directory, and that file sets the build tag
		// "deploy".
		return check{args: []string{program, "run"}, inFull: true}
	})
	if len(steps) > 0 {
		steps = slices.Insert(steps, 0, step{partOfFull("make " + linter), steps[0].cause})
	}
	return steps
}

// perModule groups the packages in set by module, and returns one step per module that runs its command on them.
func (p *picker) perModule(set packageSet, commandFor func(module string) check) []step {
	dirs := map[string][]string{}
	for _, dir := range slices.Sorted(maps.Keys(set)) {
		module := "." // if a rule names a missing package, the go command reports it
		if pkg := p.tree[dir]; pkg != nil {
			module = pkg.module
		}
		dirs[module] = append(dirs[module], dir)
	}
	var steps []step
	for _, module := range slices.Sorted(maps.Keys(dirs)) {
		s := step{commandFor(module), set[dirs[module][0]]}
		s.dir = module
		causes := map[string]bool{}
		for _, dir := range dirs[module] {
			s.args = append(s.args, strings.TrimSuffix("./"+strings.TrimPrefix(dir+"/", module+"/"), "/"))
			causes[set[dir]] = true
		}
		if len(causes) > 1 {
			s.cause += fmt.Sprintf(" and %d more", len(causes)-1)
		}
		steps = append(steps, s)
	}
	return steps
}
