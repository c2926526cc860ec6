package process

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// These tests look at a member under etcd's flags as the scripts for etcd do.

func (m *member) urlFlags(more ...string) []string {
	return append([]string{"--data-dir=" + m.Dir, "--listen-client-urls=http://" + m.Client, "--listen-peer-urls=http://" + m.Peer}, more...)
}

func TestProcessIsNamedEtcd(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	t.Parallel()
	for _, program := range []string{"script", "muster", "etcd", "entrypoint"} {
		t.Run(program, func(t *testing.T) {
			m := newMember(t, "default")
			switch program {
			case "script":
				m.asProgram(nil, m.urlFlags()...)
			case "muster":
				m.run(append([]string{"serve", "--etcd-flags"}, m.urlFlags()...)...)
			default:
				m.Program = filepath.Join(t.TempDir(), program)
				if err := os.Symlink(testproc.Muster(t), m.Program); err != nil {
					t.Fatal(err)
				}
				m.run(m.urlFlags()...)
			}
			m.saysReady(0)
			comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", m.PID()))
			line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", m.PID()))
			if words := strings.Split(string(line), "\x00"); string(comm) != "etcd\n" || filepath.Base(words[0]) != "etcd" ||
				words[1] != m.urlFlags()[0] {
				t.Errorf("the process is named %q, and has the command line %q", comm, words)
			}
		})
	}
}

const etcdTime = `\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d{4})`

var (
	etcdJSON    = regexp.MustCompile(`^\{"level":"(debug|info|warn|error|fatal)","ts":"` + etcdTime + `",("caller":"[^"]+",)?"msg":"`)
	etcdConsole = regexp.MustCompile(`^` + etcdTime + `\t(info|warn|fatal)\t`)
)

// expectLines checks that log has the text want, and that all its lines have the given form.
func expectLines(t *testing.T, log string, form *regexp.Regexp, want string) {
	t.Helper()
	for line := range strings.Lines(log) {
		if !form.MatchString(line) || form == etcdJSON && !json.Valid([]byte(line)) {
			t.Errorf("etcd would not write %q", line)
		}
	}
	if !strings.Contains(log, want) {
		t.Errorf("the log lacks %q:\n%s", want, log)
	}
}

func TestLogIsThatOfEtcd(t *testing.T) {
	t.Parallel()
	for flag, form := range map[string]*regexp.Regexp{"--log-level=debug": etcdJSON, "--log-format=console": etcdConsole} {
		m := newMember(t, "default")
		m.asProgram([]string{"ETCD_UNKNOWN=1"}, m.urlFlags(flag, "--snapshot-count=1")...)
		m.saysReady(0)
		m.term()
		expectLines(t, m.Output(), form, "stopping")
	}
}

func TestErrorsOfAStartAreInTheLog(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--nonsense":                               "-nonsense",
		"--log-format=xml":                         "want json, console or text",
		"--log-outputs=/":                          "--log-outputs",
		"--initial-cluster-state=old":              "want new or existing",
		"--election-timeout=1 --log-level=fatal":   "five heartbeats",
		"--log-outputs=FILE --election-timeout=1":  "five heartbeats",
		"--log-outputs=FILE --initial-cluster=b=c": "--initial-cluster",
	} {
		m, file := newMember(t, "default"), filepath.Join(t.TempDir(), "log")
		m.asProgram(nil, m.urlFlags(strings.Fields(strings.ReplaceAll(flags, "FILE", file))...)...)
		<-m.Done()
		log := m.Output()
		if written, err := os.ReadFile(file); err == nil && log == "" {
			log = string(written)
		} else if strings.Contains(flags, "FILE") {
			t.Errorf("%s: standard error has %q; the file: %v", flags, log, err)
		}
		expectLines(t, log, etcdJSON, want)
		if m.ExitCode() != 2 || !strings.Contains(log, `"level":"fatal"`) || strings.Contains(flags, "fatal") && strings.Count(log, "\n") > 1 {
			t.Errorf("%s: exit %d, %s", flags, m.ExitCode(), log)
		}
	}
}

func TestLogIsRotated(t *testing.T) {
	t.Parallel()
	m, dir := newMember(t, "default"), t.TempDir()
	file := filepath.Join(dir, "etcd.log")
	if err := os.WriteFile(file, make([]byte, 1<<20-10), 0o600); err != nil {
		t.Fatal(err)
	}
	m.asProgram(nil, m.urlFlags("--log-outputs=stderr,"+file, "--enable-log-rotation", `--log-rotation-config-json={"maxsize": 1}`)...)
	m.saysReady(0)
	m.term()
	log, _ := os.ReadFile(file)
	expectLines(t, string(log), etcdJSON, readyWords)
	if files, _ := os.ReadDir(dir); len(files) != 2 {
		t.Errorf("the files are %v", files)
	}
}
