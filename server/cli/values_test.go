package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// commandTree returns cmd and the commands below it, in the order of their names.
func commandTree(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		all = append(all, commandTree(sub)...)
	}
	return all
}

var (
	// counts matches the flags whose numbers have no unit.
	counts = regexp.MustCompile(`^(expect|store-format|port|members|keys|limit|after|at-position|bcrypt-cost|max-txn-ops|max-concurrent-streams|` +
		`max-streams|max-watches|distributed-tracing-sampling-rate)$|\brev(ision)?\b`)
	// mentionsUnit matches the name or the help of a flag that probably takes a size or a duration.
	mentionsUnit = regexp.MustCompile(`^\S*(bytes|size|ttl|time|timeout|interval|period) |` +
		`how long|how often|time between|seconds|^\S+ (maximum )?size of`)
)

func TestEveryFlagWithAUnitUsesPackageUnits(t *testing.T) {
	examples := map[string][]string{ // a text, and how flags may print it
		"duration": {"7d", "168h"}, "periods": {"7d"}, "ttl": {"7d", "604800"}, "size": {"0.25 GiB", "256MiB"},
	}
	for _, cmd := range commandTree(rootCommand(new(cmdline.Process))) {
		if strings.Contains(cmd.Flags().FlagUsages(), "(default 0s)") {
			t.Errorf("the help of %s shows a default of zero", cmd.CommandPath())
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			name, kind := cmd.CommandPath()+" --"+f.Name, f.Value.Type()
			isNumber := strings.Contains(kind, "int") || strings.Contains(kind, "float")
			switch texts := examples[kind]; {
			case texts != nil:
				if err := f.Value.Set(texts[0]); err != nil || !slices.Contains(texts, f.Value.String()) {
					t.Errorf("%s %s: got %s, %v", name, texts[0], f.Value, err)
				}
			case f.Usage == "has no effect":
				return
			case isNumber && !counts.MatchString(f.Name), kind != "bool" && mentionsUnit.MatchString(f.Name+" "+f.Usage):
				t.Errorf("%s: define it with package config; if it has no unit, tell this test", name)
			case !isNumber && kind != "bool":
				return
			}
			for _, bad := range []string{"much", "99999999999999999999", "99999999999999999999d", "99999999TiB"} {
				got := fmt.Sprint(cmd.FlagErrorFunc()(cmd, cmd.Flags().Set(f.Name, bad)))
				if !strings.Contains(got, "--"+f.Name) || strings.Contains(got, "strconv") {
					t.Errorf("%s %s: %s", name, bad, got)
				}
			}
		})
	}
}

func TestErrorsNameTheSourceOfAValue(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(file, []byte("quota-backend-bytes: much\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		env, args []string
		want      string
	}{
		{nil, []string{"--quota-backend-bytes=much"}, "--quota-backend-bytes"},
		{[]string{"MUSTER_CACHE_BYTES=much"}, nil, "MUSTER_CACHE_BYTES"},
		{nil, []string{"--config", file}, "config.yaml:1: quota-backend-bytes"},
		{nil, []string{"--etcd-flags", "--max-request-bytes=much"}, "--max-request-bytes"},
		{[]string{"ETCD_QUOTA_BACKEND_BYTES=much"}, []string{"--etcd-flags"}, "ETCD_QUOTA_BACKEND_BYTES"},
		{nil, []string{"--etcd-flags", "--config-file", file}, "config.yaml:1"},
	} {
		code, _, stderr := runMuster(c.env, append([]string{"serve"}, c.args...)...)
		if code != cmdline.ExitUsage || !strings.Contains(stderr, c.want) || !strings.Contains(stderr, "512MiB") {
			t.Errorf("%v %v: exit code %d, %s", c.env, c.args, code, stderr)
		}
	}
}
