package cli

import (
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/messages"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

var (
	settingTemplate = regexp.MustCompile(`\{(\w+ )?--[^}]+\}`)
	namedSetting    = regexp.MustCompile(`--[a-z][a-z0-9-]+|MUSTER_\w+|\b(server|muster|Config|Node|Authority|\w+Options)(\.[A-Z]\w+)+`)
)

// TestNamedSettingsExist checks all reasons, and the settings in all other messages, in each kind of program.
// TestAdvisedCommandsExist checks the commands in backquotes.
func TestNamedSettingsExist(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	others := settingsInSource(t)
	for program, exists := range map[wording.Program]func(string) bool{
		wording.Embedder: existsInGo, wording.Serve: existsInServe, wording.EtcdFlags: existsWithEtcdFlags,
	} {
		check := func(where, text string) {
			if unknown := settingTemplate.FindString(text); unknown != "" {
				t.Errorf("%s: package wording has no row for %s", where, unknown)
			}
			for _, name := range namedSetting.FindAllString(printedCommand.ReplaceAllString(text, ""), -1) {
				ofClient := program != wording.Embedder && (name == "--below-floor" || name == "--unlisted")
				if !ofClient && !exists(name) {
					t.Errorf("%s names %s, which program %d doesn't have", where, name, program)
				}
			}
		}
		reasons, err := messages.Read("../..", program)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range reasons {
			check(m.Name, m.Text+" "+m.WayOut)
		}
		for file, templates := range others {
			if program != wording.Embedder || !strings.HasPrefix(file, "server/cli/") {
				check(file, program.Expand(templates))
			}
		}
	}
}

// settingsInSource returns the settings in braces that each source file of the repository has.
func settingsInSource(t *testing.T) map[string]string {
	t.Helper()
	root, found := os.DirFS("../.."), map[string]string{}
	err := fs.WalkDir(root, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(root, path)
		found[path] = strings.Join(settingTemplate.FindAllString(string(source), -1), " ")
		return err
	})
	if err != nil || found["validate.go"] == "" {
		t.Fatalf("found no settings: %v", err)
	}
	return found
}

// existsInGo reports whether name is a function, a method or a field of the library or the server.
func existsInGo(name string) bool {
	for prefix, value := range map[string]any{
		"Config": muster.Config{}, "server.Config": server.Config{}, "Node": &muster.Node{}, "Authority": &muster.Authority{},
		"RestoreOptions": muster.RestoreOptions{}, "ForceNewOptions": muster.ForceNewOptions{},
		"muster.ForceNew": muster.ForceNew, "muster.Inspect": muster.Inspect,
		"muster.Recover": muster.Recover, "muster.Rejoin": muster.Rejoin, "RecoverOptions": muster.RecoverOptions{},
		"muster.NewToken": muster.NewToken, "muster.NewWitnessToken": muster.NewWitnessToken, "muster.OpenRemains": muster.OpenRemains,
		"muster.WithReserve": muster.WithReserve, "server.RestoreOptions": server.RestoreOptions{},
	} {
		if path, ok := strings.CutPrefix(name+".", prefix+"."); ok {
			return hasSelector(reflect.TypeOf(value), path)
		}
	}
	return false
}

// hasSelector reports whether a path such as "TLS.CertFile." leads to a field or a method of t.
func hasSelector(t reflect.Type, path string) bool {
	name, rest, _ := strings.Cut(path, ".")
	if _, ok := t.MethodByName(name); ok || path == "" {
		return true
	}
	if t.Kind() != reflect.Struct {
		return false
	}
	field, ok := t.FieldByName(name)
	return ok && hasSelector(field.Type, rest)
}

// lookUpServeFlag returns the flags of `muster serve`, and the flag that has the given name or variable, or nil.
func lookUpServeFlag(name string) (*pflag.FlagSet, *pflag.Flag) {
	set := pflag.NewFlagSet("", pflag.ContinueOnError)
	serveflags.New(set)
	return set, set.Lookup(strings.ToLower(strings.NewReplacer("--", "", "MUSTER_", "", "_", "-").Replace(name)))
}

func existsInServe(name string) bool {
	_, flag := lookUpServeFlag(name)
	return flag != nil
}

func existsWithEtcdFlags(name string) bool {
	set, flag := lookUpServeFlag(name)
	args := []string{"--initial-cluster=default=http://localhost:2380,b=http://localhost:2381"}
	if bare, ok := strings.CutPrefix(name, "--"); ok {
		_, err := etcdflags.Parse(append(args, name), nil, set, nil)
		return err == nil || slices.Contains(etcdflags.Names(), bare) // most flags need a value
	}
	_, err := etcdflags.Parse(args, nil, set, nil)
	return err == nil && flag != nil && !flag.Changed // a variable can't replace a value that etcd's flags have set
}
