package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/s3test"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// backupUser runs commands against one endpoint.
type backupUser struct {
	testing.TB
	endpoint string
}

// commandTime is the pause before each command. Without it, all events in a bubble would have the same time.
const commandTime = 10 * time.Millisecond

// run runs a command line. In real time a busy machine may delay a shipment, and the backups are then overdue
// for a moment; run waits for that to end.
func (o backupUser) run(line string) (code cmdline.ExitCode, stdout, stderr string) {
	env := []string{"MUSTER_ENDPOINT=" + o.endpoint, "ETCDCTL_COMMAND_TIMEOUT=1m"}
	time.Sleep(commandTime)
	_ = eventually.Within(time.Minute, func() error { // the caller checks the result
		code, stdout, stderr = runCommand(o, env, strings.Fields(line)...)
		if code == cmdline.ExitFailed && strings.Contains(stdout, "any changes since") {
			return errors.New(stdout)
		}
		return nil
	})
	return code, stdout, stderr
}

// try runs a command line, checks its exit code and that it prints each text, and returns its standard output.
func (o backupUser) try(want cmdline.ExitCode, line string, says ...string) string {
	o.Helper()
	code, out, stderr := o.run(line)
	for _, text := range append(says, "") {
		if code != want || !strings.Contains(out+stderr, text) {
			o.Fatalf("muster %s: exit %d, want %d and %q\n%s%s", line, code, want, text, out, stderr)
		}
	}
	return out
}

// decode runs a command line with --output json, and decodes its output.
func (o backupUser) decode(want cmdline.ExitCode, line string, v any) {
	o.Helper()
	if out := o.try(want, line+" --output json"); json.Unmarshal([]byte(out), v) != nil {
		o.Fatalf("muster %s prints no JSON: %s", line, out)
	}
}

// has checks all keys and values of the cluster.
func (o backupUser) has(want string) {
	o.Helper()
	if got := strings.Join(strings.Fields(o.try(cmdline.ExitOK, "get / --prefix -w simple")), " "); got != want {
		o.Fatalf("the cluster has %q, want %q", got, want)
	}
}

// find returns the first group of a regular expression in text.
func (o backupUser) find(pattern, text string) string {
	o.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if m == nil {
		o.Fatalf("%s is not in:\n%s", pattern, text)
	}
	return m[1]
}

// backedUp starts a cluster that has a first full backup in the directory to.
func backedUp(t testing.TB, to, flags string) (o backupUser, stop func()) {
	t.Helper()
	o.TB = t
	o.endpoint, stop = alone(t, "n1", filepath.Join(t.TempDir(), "n1"))
	o.try(cmdline.ExitOK, "backup set --max-loss 200ms --to "+to+" "+flags, to)
	o.try(cmdline.ExitOK, "backup now")
	return o, stop
}

// instant returns a time between the previous command and the next one, as an argument.
func instant() string {
	time.Sleep(commandTime)
	return time.Now().Format(time.RFC3339Nano)
}

func TestWrongUsageOfBackupCommands(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, dir := backupUser{t, nobody(t)}, t.TempDir()
		key, empty := filepath.Join(dir, "key"), filepath.Join(dir, "empty")
		o.try(cmdline.ExitOK, "backup keygen "+key)
		if err := os.WriteFile(empty, []byte("# no key\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		for line, says := range map[string]string{
			"backup":                                         "a command is missing",
			"backup keygen " + key:                           "exists already",
			"backup set --to=":                               "--to is empty",
			"backup set --max-pending much":                  "want a size",
			"backup set --encrypt-to=":                       "want public keys",
			"backup set --encrypt-to none,age1x":             "only the word none",
			"backup set --encrypt-to " + empty:               "has no key",
			"backup set --encrypt-to " + dir + "/typo":       "want a public key",
			"backup list --from=":                            "--from is empty",
			"backup list --s3-region north":                  "needs --from",
			"backup export x --at 10:04 --at-revision 3":     "can't be used together",
			"backup export x --at-revision 0":                "greater than zero",
			"backup export x --at=":                          "--at",
			"backup export " + key:                           "add --overwrite",
			"backup undo --at-revision 3":                    "use --all",
			"backup undo --prefix= --at-revision 3":          "use --all",
			"backup undo --prefix a --all --at-revision 3":   "can't be used together",
			"backup undo --prefix a":                         "give the moment",
			"restore":                                        "an argument is missing",
			"restore x --from " + dir:                        "unexpected argument",
			"restore " + key + " --at 10:04":                 "--at needs --from",
			"restore --from " + dir + " --skip-hash-check":   "applies to a snapshot",
			"restore --from " + dir + " --bump-revision -1":  "can't decrease",
			"snapshot restore " + dir + " --data-dir " + key: "muster restore --from",
		} {
			o.try(cmdline.ExitUsage, line, says)
		}
		content, err := os.ReadFile(key)
		if info, _ := os.Stat(key); err != nil || info.Mode() != 0o600 {
			t.Fatalf("the key file: %v, %v", info, err)
		}
		private := o.find(`(AGE-SECRET-KEY-\w+)`, string(content))
		for _, line := range []string{"set --encrypt-to " + key, "set --encrypt-to " + private, "verify --identity " + private} {
			if code, _, stderr := runCommand(t, nil, strings.Fields("backup "+line)...); code != cmdline.ExitUsage || strings.Contains(stderr, private[15:30]) {
				t.Errorf("a private key in the wrong place: exit %d, %s", code, stderr)
			}
		}
	})
}

// servingJSON returns the address of an HTTP server that responds with the JSON of handle's result.
// If that is nil, the server breaks the connection.
func servingJSON(t testing.TB, handle func(*http.Request) any) string {
	return serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		response := handle(r)
		if response == nil {
			panic(http.ErrAbortHandler)
		}
		json.NewEncoder(w).Encode(response)
	})
}

// A change of one setting must not end encryption.
func TestBackupSetKeepsTheSettingsThatAreNotGiven(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		_, public, _ := archive.NewKey()
		keys := filepath.Join(t.TempDir(), "keys")
		if err := os.WriteFile(keys, []byte("# ours\r\n"+public+"\r\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		var stored atomic.Pointer[backups.Settings]
		stored.Store(&backups.Settings{})
		o := backupUser{t, servingJSON(t, func(r *http.Request) any {
			if r.Method != http.MethodPost {
				return backups.Status{Settings: *stored.Load()}
			}
			var s backups.Settings
			json.NewDecoder(r.Body).Decode(&s)
			stored.Store(&s)
			return backups.Changed{Done: "set", Settings: s, Warnings: []string{"b\x1b can't write"}}
		})}
		o.try(cmdline.ExitUsage, "backup set --every 1h", "--to is missing")
		want := backups.Settings{
			Config: target.Config{Location: "s3://bucket/p", Region: "north", PathStyle: target.BucketInPath},
			Every:  "1h", Keep: "2d", Grace: backups.DefaultGrace, MaxLoss: "10s", MaxPending: 1 << 20, Recipients: []string{public},
		}
		set := func(flags string, says ...string) {
			t.Helper()
			if o.try(cmdline.ExitOK, "backup set "+flags, says...); !reflect.DeepEqual(*stored.Load(), want) {
				t.Fatalf("after %s: %+v, want %+v", flags, *stored.Load(), want)
			}
		}
		set("--to s3://bucket/p --s3-region north --s3-path-style --keep 2d --max-pending 1MiB --encrypt-to "+keys,
			public, `warning: b\x1b can't write`)
		want.MaxLoss, want.PathStyle = "off", target.BucketInHost
		set("--max-loss off --s3-path-style=false", "--s3-path-style=false")
		want.PathStyle = 0
		set("--s3-path-style=auto")
		absolute, _ := filepath.Abs("relative")
		want.Config = target.Config{Location: absolute}
		set("--to relative", absolute)
		want.Recipients = nil
		set("--encrypt-to none")
		o.try(cmdline.ExitUsage, "backup set --s3-region north")
		o.try(cmdline.ExitUsage, "backup set --every soon")
	})
}

func TestBackupCommandsFailUnlessAllIsWell(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		done, failed := backups.Job{Requested: 1, Done: 1, Result: "fine"}, backups.Job{Requested: 1, Done: 1, Error: "disk full"}
		overdue := []backups.Problem{{Code: "backup_overdue", Text: "it is late\n", Next: "look"}}
		for _, tt := range []struct {
			status backups.Status
			lines  string
			code   cmdline.ExitCode
			says   string
		}{
			{backups.Status{}, "status verify", cmdline.ExitFailed, "backups are off"},
			{backups.Status{On: true}, "status", cmdline.ExitFailed, "no full backup has been verified"},
			{backups.Status{On: true, Problems: overdue, VerifyJob: done}, "status verify", cmdline.ExitFailed, "it is late"},
			{backups.Status{On: true, OK: true, NowJob: failed, VerifyJob: failed}, "now verify", cmdline.ExitFailed, "disk full"},
			{backups.Status{On: true, OK: true, NowJob: done, VerifyJob: done}, "now verify", cmdline.ExitOK, "fine"},
		} {
			o := backupUser{t, servingJSON(t, func(r *http.Request) any {
				if r.Method == http.MethodPost {
					return map[string]int{"request": 1}
				}
				return tt.status
			})}
			for line := range strings.FieldsSeq(tt.lines) {
				o.try(tt.code, "backup "+line, tt.says)
			}
		}
	})
}

func TestBackupNowOutlastsTheTimeoutAndItsMember(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		var requested atomic.Pointer[time.Time]
		first := servingJSON(t, func(r *http.Request) any {
			if requested.Load() != nil {
				return nil
			}
			if r.Method == http.MethodPost {
				requested.Store(new(time.Now()))
			}
			return map[string]int{"request": 7}
		})
		second := servingJSON(t, func(r *http.Request) any {
			switch at := requested.Load(); {
			case at == nil:
				return nil
			case time.Since(*at) < 3500*time.Millisecond:
				return backups.Status{On: true, NowJob: backups.Job{Requested: 7, Done: 6}, Work: &backups.Work{What: "uploading", Percent: 40}}
			}
			return backups.Status{On: true, NowJob: backups.Job{Requested: 7, Done: 7, Result: "backed up"}}
		})
		backupUser{t, first + "," + second}.try(cmdline.ExitOK, "backup now --timeout 3s", "backed up")
	})
}

func TestEncryptedBackupsAreVerifiedExportedAndRestored(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		tmp := t.TempDir()
		to, key, scratch := filepath.Join(tmp, "to"), filepath.Join(tmp, "key"), t.TempDir()
		away := backupUser{t, nobody(t)}
		o, stop := backedUp(t, to, "--encrypt-to "+away.try(cmdline.ExitOK, "backup keygen "+key))
		identity, temp := " --identity "+key, " --temp-dir "+scratch
		o.try(cmdline.ExitOK, "put /a 1")
		at := instant()
		o.try(cmdline.ExitOK, "put /a 2")
		o.try(cmdline.ExitOK, "backup export "+tmp+"/pending.db"+identity+temp, "revision     3")
		o.try(cmdline.ExitOK, "backup export "+tmp+"/newest.db --at "+instant()+identity+temp, "revision     3")
		o.try(cmdline.ExitOK, "backup status", "last full")
		o.try(cmdline.ExitOK, "backup verify", "can't decrypt", "--identity KEYFILE")
		if out := o.try(cmdline.ExitOK, "backup verify"+identity+temp, "revision 3", "have the cluster's hash"); strings.Contains(out, "--identity") {
			t.Errorf("the command advises to run itself:\n%s", out)
		}
		listed := o.find(`(?m)^(\S+) +\S+ +1 to 3$`, o.try(cmdline.ExitOK, "backup list"))
		o.try(cmdline.ExitOK, "backup off")
		stop()

		from := " --from " + to
		away.try(cmdline.ExitOK, "backup verify"+from, "only checksums")
		away.try(cmdline.ExitOK, "backup verify"+from+identity+temp, "revision 3", "has 1 key")
		away.try(cmdline.ExitFailed, "backup export "+tmp+"/x.db"+from+temp, "--identity FILE")
		away.try(cmdline.ExitOK, "backup export "+tmp+"/listed.db --at "+listed+from+identity)
		away.try(cmdline.ExitOK, "backup export "+tmp+"/old.db.gz --at "+at+from+identity+temp)
		away.try(cmdline.ExitOK, "snapshot status -w json "+tmp+"/old.db.gz", `"revision":2,"totalKey":1`)
		plain, _ := os.ReadFile(tmp + "/newest.db")
		if streamed := away.try(cmdline.ExitOK, "backup export -"+from+identity); len(streamed) != len(plain) {
			t.Errorf("%d bytes were written to standard output, but the file has %d", len(streamed), len(plain))
		}
		if left, _ := os.ReadDir(scratch); len(left) > 0 {
			t.Errorf("the commands have left %v", left)
		}

		// Nodes found a cluster together only if their field "backup" is equal.
		for i, flags := range []string{"--at " + at, "--at-revision 2 --bump-revision 0", "--mark-compacted=false"} {
			var first, second struct{ Backup, Command string }
			away.decode(cmdline.ExitOK, fmt.Sprintf("restore %s --name a --data-dir %s/a%d %s", to, tmp, i, flags+identity), &first)
			away.decode(cmdline.ExitOK, fmt.Sprintf("%s --data-dir %s/b%d", strings.TrimPrefix(first.Command, "muster"), tmp, i), &second)
			if first.Backup == "" || first.Backup != second.Backup {
				t.Errorf("restore %s: %+v, but its command gives %+v", flags, first, second)
			}
		}
		bumped, kept := backupUser{TB: t}, backupUser{TB: t}
		bumped.endpoint, _ = alone(t, "a", tmp+"/a0")
		kept.endpoint, _ = alone(t, "a", tmp+"/a1")
		bumped.has("/a 1")
		bumped.try(cmdline.ExitFailed, "get /a --rev 3", "compacted")
		bumped.try(cmdline.ExitFailed, "backup status", "restored from one that did")
		kept.has("/a 1")
		kept.try(cmdline.ExitOK, "get /a --rev 1")
		kept.try(cmdline.ExitOK, "put /a 3", "revision 3")
		kept.try(cmdline.ExitOK, "backup undo --all --yes --at-revision 3"+from+identity, "can't be undone", "muster get --rev 3")
		kept.has("/a 2")
	})
}

func TestVerifyAfterACompactionComparesTheFullBackup(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		key := filepath.Join(t.TempDir(), "key")
		o, _ := backedUp(t, t.TempDir(), "--max-loss off --encrypt-to "+backupUser{TB: t}.try(cmdline.ExitOK, "backup keygen "+key))
		o.try(cmdline.ExitOK, "put /a 1")
		o.try(cmdline.ExitOK, "compact 2")
		o.try(cmdline.ExitOK, "backup verify --identity "+key, "the full backup of revision 1 was restored")
		o.try(cmdline.ExitOK, "backup keygen "+key+"2")
		o.try(cmdline.ExitFailed, "backup verify --identity "+key+"2", "another key")
	})
}

func TestRestoreFromS3(t *testing.T) {
	depth.Slow(t)
	s3 := s3test.StartFakeTLS(t)
	s3.Setenv(t)
	to := fmt.Sprintf("s3://%s/a/ --s3-endpoint %s --s3-path-style --s3-ca-file %s", s3test.Bucket, s3.Endpoint, s3.CAFile)
	o := backupUser{TB: t}
	var stop func()
	o.endpoint, stop = alone(t, "n1", t.TempDir(), func(c *server.Config) {
		c.Backup = server.Backup{Allow: []string{s3.Endpoint + "/" + s3test.Bucket}, S3CAFile: s3.CAFile}
	})
	o.try(cmdline.ExitOK, "put /a 1")
	o.try(cmdline.ExitOK, "backup set --to "+to)
	o.try(cmdline.ExitOK, "backup now")
	stop()
	var first, second struct {
		Revision        int64
		Backup, Command string
	}
	o.decode(cmdline.ExitOK, "restore --data-dir "+t.TempDir()+" --from "+to, &first)
	again := strings.ReplaceAll(strings.TrimPrefix(first.Command, "muster"), "'", "")
	if o.decode(cmdline.ExitOK, again+" --data-dir "+t.TempDir(), &second); first.Revision != 2 || first.Backup != second.Backup {
		t.Errorf("restored %+v, and then %+v", first, second)
	}

	// The command must not skip an unreadable backup folder, which may have the newest data.
	denied := archive.SeriesName("muster", strings.Repeat("a", 32))
	s3.Write("a/"+denied+"/origin.json", nil)
	s3.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.Contains(r.URL.String(), denied) {
			s3test.Refuse(w, r, http.StatusForbidden, "AccessDenied")
		} else {
			next.ServeHTTP(w, r)
		}
	})
	o.try(cmdline.ExitUsage, "restore --data-dir "+t.TempDir()+" --from "+to, denied, "Choose one")
	o.try(cmdline.ExitOK, again+" --data-dir "+t.TempDir())
}

func TestNewServerSideEncryptionMustBeConfirmed(t *testing.T) {
	depth.Slow(t)
	s3 := s3test.StartFake(t)
	s3.Setenv(t)
	o := backupUser{TB: t}
	o.endpoint, _ = alone(t, "n1", t.TempDir(), func(c *server.Config) { c.Backup.Allow = []string{s3.Endpoint + "/" + s3test.Bucket} })
	set := fmt.Sprintf("backup set --s3-endpoint %s --s3-path-style --to s3://%s/", s3.Endpoint, s3test.Bucket)
	o.try(cmdline.ExitFailed, set+"a --s3-sse AES256", "nothing was changed", "--encrypt-to")
	o.try(cmdline.ExitOK, set+"a")
	o.try(cmdline.ExitFailed, "backup set --s3-sse AES256", "--encrypt-to")
	s3.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		w.Header().Set("X-Amz-Server-Side-Encryption", "AES256")
		next.ServeHTTP(w, r)
	})
	o.try(cmdline.ExitOK, "backup set --s3-sse AES256")

	// A cluster that has the setting already keeps its backups.
	s3.Intercept(nil)
	o.try(cmdline.ExitOK, "backup off")
	o.try(cmdline.ExitOK, set+"a --s3-sse AES256 --every 2h", "does not confirm")
	o.try(cmdline.ExitOK, "backup now")
	o.try(cmdline.ExitFailed, set+"b", "--s3-sse none")
	o.try(cmdline.ExitOK, set+"b --s3-sse none")
}

func TestOfSeveralSeriesNoneIsGuessed(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to, away := t.TempDir(), backupUser{t, nobody(t)}
		away.try(cmdline.ExitFailed, "backup list --from "+to, "there are no backups")
		var series []string
		for range 2 {
			o, stop := backedUp(t, to, "")
			var st backups.Status
			o.decode(cmdline.ExitOK, "backup status", &st)
			series = append(series, st.Series)
			stop()
		}
		away.try(cmdline.ExitOK, "backup list --from "+to, series...)
		for _, line := range []string{"backup verify", "backup export -", "restore --data-dir " + t.TempDir()} {
			away.try(cmdline.ExitUsage, line+" --from "+to, "--from "+to+"/"+series[0], "--from "+to+"/"+series[1])
		}
		one := to + "/" + series[0]
		away.try(cmdline.ExitOK, "backup verify --from "+one, "was restored")

		var listed struct{ Series []backups.Listing }
		away.decode(cmdline.ExitOK, "backup list --from "+one, &listed)
		full := filepath.Join(one, listed.Series[0].Fulls[0].Name)
		away.try(cmdline.ExitFailed, "restore "+full+" --data-dir "+t.TempDir(), "muster restore --from "+one)
		content, err := os.ReadFile(full)
		if err != nil {
			t.Fatal(err)
		}
		content[len(content)/2] ^= 1
		if err := os.WriteFile(full, content, 0o600); err != nil {
			t.Fatal(err)
		}
		away.try(cmdline.ExitFailed, "backup verify --from "+one, "FAILED", filepath.Base(full))
	})
}
