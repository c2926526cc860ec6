package main

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const repository = "../.."

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var parsed = sync.OnceValues(func() (tree, error) { return readTree(repository) })

// checkout returns the packages and the tracked files of this repository.
func checkout(t *testing.T) (tree, []string) {
	if _, err := os.Stat(repository + "/.git"); err != nil {
		t.Skip("not a git checkout")
	}
	return must(parsed()), must(gitNames(repository, "ls-files", "-z"))
}

func TestFilesSelectTheirChecks(t *testing.T) {
	packages, _ := checkout(t)
	// Each regular expression must match a line of the plan, or none if it begins with "!".
	for files, expressions := range map[string][]string{
		"SECURITY.md":                                  {`30m ./test/changed ./test/repo$`, `!make|lint`},
		"docs/try/getting-started.md":                  {`test/process`, `!make|lint`},
		"docs/library/types.md":                        {`cd test/containers .* go test`},
		"docs/from-etcd/kubernetes.md":                 {`^make kubeadm-test$`, `!go test.*deploy`},
		"docs/reference/exit-codes.md":                 {`internal/cmdline .*TestExitCodesPageIsGenerated`},
		"internal/core/formation/a.go":                 {`^make explore$`, `^make sim$`, `^go test.* ./server `, `TEST_DEEP=1`},
		"internal/core/formation/a_test.go":            {`go test.*/formation `, `lint run .*/formation$`, `!explore|./server`},
		"internal/core/formation/testdata/a":           {`go test.*/formation `, `!./server|make check`},
		"internal/storage/raftlog/a.go":                {`^make crash$`, `^test/fuzz .*/raftlog`, `^make arm-test$`, `bench-lib`},
		"internal/testkit/eventually/a.go":             {`go vet -tags=deploy .*deploy/`, `cd test/etcd && go test`},
		"server/internal/clientport/console/page/a.js": {`go test.*clientport/console `, `test/process`, `^make console-test$`},
		"test/process/testdata/released/a":             {`go test.* ./server/cli `, `go test.* ./test/process`},
		"test/deploy/chart/a_test.go":                  {`^make chart-test$`, `run ./test/deploy/chart$`, `!go test.*deploy`},
		"test/etcd/kubernetes/a.go":                    {`^make compat-kubernetes$`, `^make lint-kubernetes$`, `!cd test/etcd|golangci-lint|make lint$`},
		"test/etcd/apiserver/a_test.go":                {`^make compat-apiserver$`, `^make lint-kubernetes$`, `!cd test/etcd|golangci-lint|make lint$`},
		"bench/lib/a.go":                               {`cd bench .* go test.* ./lib`, `bench && ../bin/golangci-lint run ./lib`},
		"internal/kv/a.go internal/kv/b.go":            {`^make compat$`, `!(?s)make compat$.*make compat$`, `!cd test/etcd .*go test`},
		"server/internal/clientport/etcdapi/a.go":      {`^make compat-kubernetes$`, `^make comparison$`},
		"server/internal/etcd/etcdflags/a.go":          {`^make kubeadm-test$`},
		"internal/core/replica/a.go":                   {`^make mutants-fast$`, `go test.* ./test/process ./test/released`},
		"go.mod":                                       {`^make check$`, `hashicorp mod tidy -diff`, `^make module$`, `arm-test`},
		"unknown bench/lib/a.go":                       {`^make check$`, `cd bench .* go test.* ./lib`},
		"internal/kv/unknown.txt":                      {`^make check$`},
		"internal/deleted/a.go":                        {`^make check$`},
		"unknown contrib/helm/a.yaml internal/kv/a.go": {`^make check$`, `^make chart-test$`, `!make compat$|test/repo`},
	} {
		p := pick(packages, strings.Fields(files))
		var text string
		for _, s := range p.steps {
			text += fmt.Sprintln(s.check)
		}
		text += strings.Join(p.reminders, "\n")
		for _, e := range expressions {
			pattern, absent := strings.CutPrefix(e, "!")
			if regexp.MustCompile("(?m)"+pattern).MatchString(text) == absent {
				t.Errorf("the plan for %s does not satisfy %s:\n%s", files, e, text)
			}
		}
	}
}

func TestImportsOfTestsAreNotTransitive(t *testing.T) {
	got := tree{
		"direct":    {imports: []string{"changed"}},
		"indirect":  {imports: []string{"direct"}},
		"test":      {testImports: []string{"indirect"}},
		"unrelated": {imports: []string{"test"}},
	}.importers("changed")
	slices.Sort(got)
	if want := []string{"direct", "indirect", "test"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEveryTrackedFileIsCovered(t *testing.T) {
	packages, files := checkout(t)
	for _, file := range files {
		if !covered(packages, file) {
			t.Errorf("no package or rule covers %s: add it to rules.go", file)
		}
		if path.Dir(path.Dir(file)) == "test/deploy" && suiteOf(file) == nil {
			t.Errorf("%s needs the tag deploy, but is in no suite of rules.go", file)
		}
	}
}

func TestEveryPatternMatchesATrackedFile(t *testing.T) {
	_, files := checkout(t)
	code := slices.DeleteFunc(slices.Clone(files), func(f string) bool { return !isSource(f) || isTest(f) })
	find := func(patterns string, files []string) {
		for pattern := range strings.FieldsSeq(patterns) {
			if !slices.ContainsFunc(files, func(f string) bool { return match(pattern, f) }) {
				t.Errorf("%s in rules.go matches no file", pattern)
			}
		}
	}
	for _, r := range rules {
		find(r.code, code)
		find(r.files+" "+r.suite, files)
	}
}

// go test passes if -run matches nothing, so a renamed test would otherwise drop out unnoticed.
func TestRulesNameExistingTargetsAndTests(t *testing.T) {
	packages, _ := checkout(t)
	makefile := string(must(os.ReadFile(repository+"/Makefile"))) + string(must(os.ReadFile(repository+"/bench/Makefile")))
	for _, r := range append([]rule{{tests: alwaysTested, run: gateTargets}}, rules...) {
		for _, m := range regexp.MustCompile(`make ([a-z-]+)`).FindAllStringSubmatch(fmt.Sprint(r.run, r.remind), -1) {
			target := strings.Replace(m[1], "bench-result-soak", "bench-result-%", 1)
			if !strings.Contains(makefile, "\n"+target+":") {
				t.Errorf("the Makefile has no target %s", m[1])
			}
		}
		for dir := range strings.FieldsSeq(r.tests) {
			if packages[dir] == nil {
				t.Errorf("%s is not a package", dir)
			}
		}
		for _, c := range r.run {
			var patterns, tests []string
			for _, arg := range c.args {
				if pattern, ok := strings.CutPrefix(arg, "-run="); ok {
					patterns = strings.Split(pattern, "|")
				} else if !strings.HasPrefix(arg, ".") {
					continue
				} else if p := packages[path.Join(c.dir, arg)]; p != nil {
					tests = append(tests, p.tests...)
				} else {
					t.Errorf("%s: %s is not a package", c, arg)
				}
			}
			for _, pattern := range patterns {
				if !slices.ContainsFunc(tests, regexp.MustCompile(pattern).MatchString) {
					t.Errorf("%s: no test matches %s", c, pattern)
				}
			}
		}
	}
}
