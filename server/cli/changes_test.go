package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// outcomeJSON has the fields that --output json adds to the result of every command.
type outcomeJSON struct {
	Changed     *bool
	DryRun      bool `json:"dry_run"`
	WouldChange bool `json:"would_change"`
	Error       string
	ExitCode    cmdline.ExitCode `json:"exit_code"`
}

// outcomeOf decodes the output of a command, which must be one JSON document that agrees with the exit code.
func outcomeOf(t testing.TB, line string, code cmdline.ExitCode, out string) (o outcomeJSON) {
	t.Helper()
	if err := json.Unmarshal([]byte(out), &o); err != nil || o.ExitCode != code || (o.Error == "") != (code == cmdline.ExitOK) {
		t.Errorf("muster %s: exit %d, %v: %s", line, code, err, out)
	}
	return o
}

// changes runs a command line, and checks that it succeeds and reports whether it has changed something.
func (s shell) changes(want bool, line string) {
	s.t.Helper()
	out := s.run(cmdline.ExitOK, "new", line+" -o json")
	if o := outcomeOf(s.t, line, cmdline.ExitOK, out); o.Changed == nil || *o.Changed != want {
		s.t.Errorf("muster %s: want changed=%t: %s", line, want, out)
	}
}

// twice checks that each command line changes something once, and then finds nothing to change.
func (s shell) twice(lines ...string) {
	s.t.Helper()
	for _, line := range lines {
		s.changes(true, line+" --must-change")
		s.changes(false, line)
		if out := s.run(cmdline.ExitUnchanged, "new", line+" --must-change"); !strings.Contains(out, "nothing was changed") && out != "0 deleted\n" {
			s.t.Errorf("muster %s doesn't say that nothing was changed: %s", line, out)
		}
	}
}

// refuses checks that each command line fails, and that its JSON output has no field "changed".
func (s shell) refuses(lines ...string) {
	s.t.Helper()
	for _, line := range lines {
		if o := outcomeOf(s.t, line, cmdline.ExitFailed, s.run(cmdline.ExitFailed, "", line+" -o json")); o.Changed != nil {
			s.t.Errorf("muster %s has failed, and reports changed=%t", line, *o.Changed)
		}
	}
}

// A new command must be classified, and must report its errors in JSON.
func TestEveryCommandKeepsTheContractForScripts(t *testing.T) {
	depth.NoRace(t)
	reading := []string{"backup diff", "backup log", "cert ca", "check", "recover writes", "snapshot print", "token new"}
	running := []string{"lease keep-alive", "lock"} // they change something, but report no outcome
	withoutJSON := []string{"completion", "demo", "help", "man", "serve"}
	bubble.Loopback(t, func(t testing.TB) {
		gone, all := nobody(t), allCommands(t)
		for _, path := range changing {
			if all[" "+path] == nil {
				t.Errorf("the list changing has %q, which is no command", path)
			}
		}
		for path, cmd := range all {
			words := strings.Fields(path)
			if cmd.DisableFlagParsing {
				continue
			}
			for _, rest := range []string{"--no-such-flag -o json", "--output=json --no-such-flag", "---x -ojson"} {
				code, out, _ := runCommand(t, nil, append(words, strings.Fields(rest)...)...)
				if outcomeOf(t, path+" "+rest, code, out); code != cmdline.ExitUsage {
					t.Errorf("muster%s %s: exit %d", path, rest, code)
				}
			}
			if !cmd.Runnable() || slices.Contains(withoutJSON, words[0]) {
				continue
			}
			name := strings.Join(words, " ")
			if !slices.Contains(harmless, cmd.Name()) && !slices.Contains(slices.Concat(changing, reading, running), name) {
				t.Errorf("muster %s is in no list; if it changes something, add it to changing", name)
			}
			if cmd.Flag("output") == nil {
				t.Errorf("muster %s has no --output", name)
			}
			// Give the command enough arguments to run. It then fails, because the member or the file doesn't exist.
			var args []string
			for len(args) < 4 && cmd.ValidateArgs(args) != nil {
				args = append(args, filepath.Join(t.TempDir(), "no", "such"))
			}
			if cmd.Flag("endpoint") != nil {
				args = append(args, "--endpoint", gone, "--timeout=100ms")
			}
			code, out, _ := runCommand(t, nil, slices.Concat(words, args, []string{"-o", "json"})...)
			if outcomeOf(t, name, code, out); code == cmdline.ExitOK && name != "token new" {
				t.Errorf("muster %s %v has succeeded", name, args)
			}
		}
	})
}

func TestRepeatedChangesOfKeysAndUsers(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		addr, _ := alone(t, "n1", t.TempDir())
		s := shell{t, addr}
		s.changes(true, "put a 1")
		s.changes(true, "lease grant 100")
		s.changes(false, "lease revoke 1234")
		s.changes(false, "alarm disarm")
		if out := s.run(cmdline.ExitUnchanged, "\ndel none\nget a\n\n\n", "txn --must-change -o json"); !strings.Contains(out, `"changed": false`) {
			t.Errorf("a transaction without a write: %s", out)
		}
		s.twice("del a", "compact 2", "quota set /q --keys 5", "quota set /q --bytes 1MiB", "quota delete /q",
			"user add root:r", "user add u:p", "user add c --no-password", "user passwd u", "role add r", "role add other",
			"user grant-role u r", "user grant-role u other", "role grant-permission r read /a --prefix", "role grant-permission r write /a --prefix")
		var detail struct{ Details map[string]any }
		if out := s.run(cmdline.ExitOK, "", "user get u --detail -o json"); json.Unmarshal([]byte(out), &detail) != nil || len(detail.Details) != 2 {
			t.Errorf("user get --detail: %s", out)
		}
		s.refuses("user add u:p", "user add u --no-password", "user add c:p", "user revoke-role u typo", "user revoke-role typo r",
			"role revoke-permission r /a", "role revoke-permission typo /a", "compact 100")
		s.changes(true, "role add root")
		s.refuses("role revoke-permission r / --prefix", "role revoke-permission r /0 /ab", "role revoke-permission root /a")
		s.changes(false, "role revoke-permission r /0 /a")
		s.run(cmdline.ExitFailed, "", "role add r -w simple") // as etcdctl does
		s.twice("role revoke-permission r /a --prefix", "user revoke-role u r", "role delete r", "auth enable")
		s.changes(false, "user add u:new --user root:r")
		s.refuses("user add u:p --user root:r", "user add root:r --user u:new", "resume")
		s.twice("user delete c --user root:r", "auth disable --user root:r")
	})
}

func TestRepeatedChangesOfMembers(t *testing.T) {
	withThree(t, func(t testing.TB, _ string, members []*server.Server) {
		s := shell{t, members[0].ClientAddr()}
		s.run(cmdline.ExitOK, "", "transfer b")
		s.twice("transfer a", "policy set dead-after=2m floor=1", "pause", "pause --because other", "resume", "approve 127.0.0.1:7009")
		index := members[0].Node().Status().Last
		s.changes(false, "policy set dead-after=120s")
		if now := members[0].Node().Status().Last; now != index {
			t.Errorf("an edit without an effect has extended the log from %d to %d", index, now)
		}
		s.changes(false, "promote b")
		s.changes(false, "approve 127.0.0.1:7002")
		id := members[2].Node().Status().Self.ID
		s.twice("remove c", "remove "+members[0].Node().Status().Announced[0].ID.String())
		s.changes(false, "remove "+id.String())
		s.refuses("remove cc", "remove 0123456789abcdef", "promote c", "transfer c")
		members[1].Close()
		time.Sleep(10 * time.Second)
		if code, out, _ := runCommand(t, nil, "resume", "--endpoint", s.endpoint); code == cmdline.ExitOK {
			t.Errorf("without a quorum, the policy can't be known: %s", out)
		}
	})
}

// The status of release 0.6.0 doesn't list the removed members.
func TestRepeatedRemovalAtThePreviousRelease(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		const refusal = `404|{"code":"no_such_member","error":"no member has the name","outcome":"did_not_happen"}`
		s := shell{t, answering(t, map[string]string{
			"POST /v1/members/c/remove": refusal, "POST /v1/members/d/remove": refusal, "GET /v1/status": "{}",
			"GET /v1/recover": `{"removed":[{"id":"0000000000000003","name":"c","index":9}]}`,
		})}
		s.changes(false, "remove c")
		s.refuses("remove d")
	})
}

func TestLostResponseIsNotAlreadySo(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s := shell{t, serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				panic(http.ErrAbortHandler)
			}
			io.WriteString(w, "{}")
		})}
		if o := outcomeOf(t, "resume", cmdline.ExitUnknown, s.run(cmdline.ExitUnknown, "", "resume -o json")); o.Changed != nil {
			t.Errorf("changed is %t", *o.Changed)
		}
	})
}

func TestRepeatedChangesOfCredentials(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n, token, dir := startWithToken(t, "--single"), muster.NewToken(0), t.TempDir()
		s, as := shell{t, n.addr}, " --token-file "+n.file
		s.changes(true, "cert client ann --dir "+dir+as)
		s.changes(true, "cert client bob --dir "+dir+as)
		s.changes(false, "cert retire"+as)
		s.changes(false, "cert retire --force"+as)
		s.twice("token add "+fileWith(t, token)+as, "token revoke "+token+as, "cert revoke "+dir+"/ann.crt"+as, "cert revoke --all"+as)
		s.changes(true, "cert rotate"+as)
		s.refuses("cert rotate" + as)
		s.twice("cert retire --force" + as)
		s.refuses("token revoke 0123456789abcdef"+as, "cert revoke 1234"+as, "token add "+fileWith(t, token)+as)
	})
}

func TestRepeatedChangesOfBackups(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		addr, _ := alone(t, "n1", t.TempDir())
		s := shell{t, addr}
		s.changes(true, "put /a 1")
		s.twice("backup set --max-loss 200ms --to "+t.TempDir(), "backup hold h", "backup hold at --at-revision 2")
		s.changes(false, "backup dismiss")
		s.changes(false, "backup start-empty")
		s.changes(true, "put /a 2")
		s.changes(false, "backup hold h") // the data of a busy cluster always changes between two runs of a playbook
		if out := s.run(cmdline.ExitOK, "", "backup hold h"); !strings.Contains(out, "h already holds revision 2 of 20") {
			t.Errorf("a repeated hold doesn't say what it holds: %s", out)
		}
		s.refuses("backup hold at --at-revision 3")
		const undo = "backup undo /a --at-revision 2"
		for line, would := range map[string]bool{undo: true, "backup set --keep 3d": true, "backup set --max-loss 200ms": false} {
			o := outcomeOf(t, line, cmdline.ExitOK, s.run(cmdline.ExitOK, "", line+" --dry-run -o json"))
			if !o.DryRun || o.WouldChange != would || o.Changed == nil || *o.Changed {
				t.Errorf("%s --dry-run: %+v", line, o)
			}
		}
		outcomeOf(t, undo, cmdline.ExitUsage, s.run(cmdline.ExitUsage, "", undo+" -o json")) // the plan and the error are one document
		s.changes(true, undo+" --yes")
		s.changes(false, undo+" --yes")
		s.twice("backup release h", "backup off")
	})
}

func TestRepeatedStepsOfAMigration(t *testing.T) {
	t.Parallel()
	depth.NoRace(t)
	source, _ := alone(t, "source", t.TempDir())
	target, _ := alone(t, "target", t.TempDir())
	shell{t, source}.changes(true, "put a 1")
	s, start := shell{t, target}, "migrate --from "+source
	s.twice(start, "migrate abort", start, "migrate finish")
	s.changes(false, start)
}

func TestPreviewOfARecoveryIsJSON(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		dir := t.TempDir()
		_, stop := alone(t, "n1", dir)
		stop()
		s, line := shell{t: t}, "recover force-new --data-dir "+dir
		out := s.run(cmdline.ExitUsage, "", line+" -o json")
		if o := outcomeOf(t, line, cmdline.ExitUsage, out); !o.DryRun || !strings.Contains(out, `"last_index"`) {
			t.Errorf("%s: %s", line, out)
		}
		s.changes(true, line+" --yes")
		s.changes(false, line+" --yes")
	})
}
