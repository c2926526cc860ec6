package released

import (
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// processTests matches the quick tests in a release's test/process that are about commands, and not about faults.
const processTests = "DocumentedCommands|WrongFlags|AddressInUse|DataDirectoryRefused|JoinTokenFile|" +
	"JoinNeedsApproval|RestoreWithFlags|RestoreOnEveryMachine|SnapshotUnderLoad"

// TestReleasedCommands runs a release's own tests of its commands against today's program. Unlike today's tests,
// they don't change together with the behaviour that they check. The package comment says what to do if one fails.
func TestReleasedCommands(t *testing.T) {
	depth.Slow(t)
	if runtime.GOOS != "linux" {
		t.Skip("needs the devices and signals of Linux")
	}
	program := filepath.Join(t.TempDir(), "muster")
	if err := testproc.Build(t.Context(), "../..", program, "./cmd/muster"); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TMPDIR", os.Getenv("TMPDIR")) // undoes ramdisk.Use when the test ends
	ramdisk.Use()

	// The tests mostly wait, so all releases run at once. t.Parallel would allow only one for each core.
	var releases sync.WaitGroup
	for _, release := range depth.Pick([]testproc.Release{testproc.V01, testproc.LastRelease}, testproc.Releases) {
		releases.Go(func() {
			t.Run(string(release), func(t *testing.T) {
				skipped := readLines(t, "skipped.txt")
				if release == testproc.LastRelease && !depth.Full() {
					skipped = append(skipped, unchangedCommandTests(t, release)...)
				}
				source, env := editedSource(t, release), isolatedEnv(t, program)
				runReleasedTests(t, filepath.Join(source, commandsDir(source)), env, "-test.skip="+anyOf(skipped))
				runReleasedTests(t, filepath.Join(source, "test/process"), env, "-test.run="+processTests)
			})
		})
	}
	releases.Wait()
}

// unchangedCommandTests returns the release's tests that today's server/cli has word for word, together with all
// helpers and tables of their files. They run with today's tests anyway.
func unchangedCommandTests(t *testing.T, release testproc.Release) (names []string) {
	t.Helper()
	const dir = "server/cli"
	source := t.TempDir()
	release.Files(t, source, dir)
	for _, name := range testFiles(filepath.Join(source, dir)) {
		today, _ := os.ReadFile(filepath.Join("../..", dir, name)) // a missing file has no unchanged tests
		same := unchangedTests(t, readText(t, filepath.Join(source, dir, name)), string(today))
		// These two files have the helpers that all tests use. Their own tests always run: some send signals, and so
		// check more with a process than today's do without one.
		if name != "main_test.go" && name != "serve_test.go" {
			names = append(names, same...)
		} else if len(same) == 0 {
			return nil
		}
	}
	return names
}

// cliPackages matches the names that tests take from the packages below server/cli/internal, in release 0.5.0 and today.
var cliPackages = regexp.MustCompile(`\b(?:cmdline\.Exit|(?:exit|process|memory|cmdline|survivor|\w+cmd)\.)([A-Z])`)

// withoutPackages removes the package from these names, so that a test counts as unchanged if they have only moved.
func withoutPackages(source string) string {
	aligned, err := format.Source([]byte(cliPackages.ReplaceAllString(source, "$1")))
	if err != nil {
		return source
	}
	return string(aligned)
}

// unchangedTests returns the tests that are equal in two versions of a Go file. It returns none if a declaration
// other than a test or an import has changed.
func unchangedTests(t *testing.T, released, today string) (names []string) {
	t.Helper()
	released, today = withoutPackages(withoutMarks.Replace(released)), withoutPackages(withoutMarks.Replace(today))
	file, err := parser.ParseFile(token.NewFileSet(), "", released, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range file.Decls {
		if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.IMPORT {
			continue
		}
		text := released[decl.Pos()-file.FileStart : decl.End()-file.FileStart]
		rest, _, _ := strings.Cut(released[decl.End()-file.FileStart:], "\n") // of the last line
		test, same := testFunction.FindStringSubmatch(text), strings.Contains(today, "\n"+text+rest+"\n")
		switch {
		case test != nil && same:
			names = append(names, test[1])
		case test == nil && !same:
			return nil
		}
	}
	return names
}

func TestOnlyUnchangedTestsAreSkipped(t *testing.T) {
	const released = "package p\nimport \"os\"\nconst want = 1\nfunc TestA() { a() }\nfunc TestB() { b() }\n"
	for _, c := range []struct{ from, to, want string }{
		{`"os"`, `"io"`, "TestA TestB"},
		{"a()", "c()", "TestB"},
		{"func TestB", "// func TestB", "TestA"},
		{"want = 1", "want = 10", ""},
	} {
		got := unchangedTests(t, released, strings.Replace(released, c.from, c.to, 1))
		if strings.Join(got, " ") != c.want {
			t.Errorf("with %s for %s: got %q, want %q", c.to, c.from, got, c.want)
		}
	}
}

// isolatedEnv returns the environment for a release's tests. It has none of the developer's settings, and replaces
// the default endpoints by an address that refuses connections.
func isolatedEnv(t *testing.T, program string) []string {
	refusing := loopback.Addrs(t, 2)
	return []string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + t.TempDir(),
		"TMPDIR=" + os.TempDir(),
		"TEST_SLOW=1",
		"TODAYS_PROGRAM=" + program,
		"REFUSING_A=" + refusing[0],
		"REFUSING_B=" + refusing[1],
		"AWS_EC2_METADATA_DISABLED=true",
		"AWS_ENDPOINT_URL=http://" + refusing[0],
		// A test's flags and its own variables have priority over these two.
		"ETCDCTL_ENDPOINTS=" + refusing[0],
		"ETCDCTL_COMMAND_TIMEOUT=1m",
	}
}

var (
	passedTest = regexp.MustCompile(`(?m)^--- PASS: `)
	failedTest = regexp.MustCompile(`(?m)^--- FAIL: (\w+)`)
	// ranToTheEnd matches the output of a failed run that no panic or timeout has cut short.
	ranToTheEnd = regexp.MustCompile(`(?m)^FAIL$`)
)

// runReleasedTests runs the tests in dir that the flag selection chooses.
//
// A test that fails runs once more, alone. These tests use real time, so a stalled machine can cause an election or
// a timeout that they don't expect. An incompatible change fails both times.
func runReleasedTests(t *testing.T, dir string, env []string, selection string) {
	t.Helper()
	tests := filepath.Join(t.TempDir(), "tests")
	// With -trimpath, the build cache works although the directory is new.
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-trimpath", "-vet=off", "-ldflags=-w", "-o", tests)
	build.Dir = dir
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the tests in %s: %v\n%s", dir, err, out)
	}
	run := func(flags ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), tests, append(flags, "-test.timeout=10m")...)
		cmd.Dir, cmd.Env = dir, env
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	out, err := run(selection, "-test.v", "-test.parallel=6")
	passed := len(passedTest.FindAllString(out, -1))
	t.Logf("%s: %d tests passed", dir, passed)
	if err == nil && passed > 0 {
		return
	}
	var failed []string
	for _, match := range failedTest.FindAllStringSubmatch(out, -1) {
		failed = append(failed, match[1])
	}
	if len(failed) == 0 || !ranToTheEnd.MatchString(out) {
		t.Fatalf("the tests did not run properly: %v\n%s", err, out)
	}
	t.Logf("repeating %s", failed)
	if out, err := run("-test.run="+anyOf(failed), "-test.parallel=1"); err != nil {
		t.Errorf("today's program fails the release's tests; see test/released/doc.go:\n%s", out)
	}
}
