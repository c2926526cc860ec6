package cli

import (
	"encoding"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/clustercmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

var listInterface = flag.String("list-interface", "", "write the commands, flags, variables, keys and JSON fields of this build to the file")

// Scripts and configurations that were written for a release go on working: each
// command, flag, variable, key of the configuration file, JSON field, exit code
// and reason that a release had is still there, with its type. The names are in testdata/released,
// one file for each release; `go test ./test/released -run TestMake
// -make-released` writes them. A new name for something leaves the old one as
// a hidden flag or an alias.
func TestReleasedInterface(t *testing.T) {
	have := describeInterface(t)
	if *listInterface != "" {
		if err := os.WriteFile(*listInterface, []byte(strings.Join(have, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	files, err := filepath.Glob("testdata/released/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no releases: %v", err)
	}
	for _, f := range files {
		released, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(released)) {
			if line = strings.TrimSpace(line); !slices.Contains(have, line) {
				t.Errorf("%s has %q, and this build doesn't", f, line)
			}
		}
	}
}

// includedTypes maps the type of a flag to the types that such flags had in releases. A size accepts every integer.
// The strings were read later, by the parser that the flag now calls itself.
var includedTypes = map[string][]string{
	"size": {"int", "int64", "string"}, "duration": {"string"}, "ttl": {"string"}, "periods": {"string"},
}

// jsonOutputs maps commands and paths with JSON output to a value of the output's type.
// Where a command or path prints a map, test/process looks at the output.
var jsonOutputs = map[string]any{
	"muster status":            admin.ClusterStatus{},
	"muster members":           []clustercmd.MemberRow{},
	"muster why":               admin.WhyAnswer{},
	"muster plan":              event.Forecast{},
	"muster policy":            admin.PolicyAnswer{},
	"muster version":           server.Versions{},
	"muster get":               clustercmd.GetResult{},
	"muster put":               clustercmd.PutResult{},
	"muster del":               clustercmd.DelResult{},
	"muster txn":               clustercmd.TxnResult{},
	"muster watch":             clustercmd.WatchEvent{},
	"muster recover inspect":   result(muster.Inspect),
	"muster recover force-new": result(muster.ForceNew),
	"muster restore":           result(server.Restore),
	"muster snapshot status":   result(server.InspectSnapshot),
	"what changes a cluster":   admin.Done{},
	"errors over HTTP":         admin.Error{},
	"GET /health":              server.Health{},
	"GET /v1/status":           cluster.Status{},
	"GET /v1/events":           []admin.Recorded{},
	"POST /v1/policy":          admin.PolicyEdit{},
}

// result returns a zero value of a function's first result.
func result(f any) any { return reflect.Zero(reflect.TypeOf(f).Out(0)).Interface() }

// describeInterface lists what users of the command can name, one on a line.
func describeInterface(t *testing.T) []string {
	t.Helper()
	var all []string
	add := func(format string, args ...any) { all = append(all, fmt.Sprintf(format, args...)) }
	var walk func(c *cobra.Command)
	walk = func(c *cobra.Command) {
		add("command %s", c.CommandPath())
		for _, alias := range c.Aliases {
			add("command %s %s", strings.TrimSuffix(c.CommandPath(), " "+c.Name()), alias)
		}
		flags := func(f *pflag.Flag) {
			add("flag %s --%s %s", c.CommandPath(), f.Name, f.Value.Type())
			for _, narrower := range includedTypes[f.Value.Type()] {
				add("flag %s --%s %s", c.CommandPath(), f.Name, narrower)
			}
			if f.Shorthand != "" {
				add("flag %s -%s", c.CommandPath(), f.Shorthand)
			}
			if c.CommandPath() == "muster serve" {
				add("variable %s", config.Variable(f.Name))
				add("configuration key %s", f.Name)
			}
		}
		c.LocalFlags().VisitAll(flags)
		c.InheritedFlags().VisitAll(flags)
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(rootCommand(&cmdline.Process{}))
	for _, name := range config.ClientFlags {
		add("variable %s", config.Variable(name))
	}
	for _, name := range etcdflags.Names() {
		add("flag of etcd --%s", name)
	}
	for code := range cmdline.ExitMeanings {
		add("exit code %d", code)
	}
	reasons, err := os.ReadFile("../../docs/reference/why.md") // test/repo keeps it complete
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range regexp.MustCompile("(?m)^- `([a-z_]+)`$").FindAllStringSubmatch(string(reasons), -1) {
		add("reason %s", row[1])
	}
	for _, key := range cluster.PolicyKeys() {
		add("setting of the policy %s", key)
	}
	for name, v := range jsonOutputs {
		describeJSON("JSON of "+name+": ", "", reflect.TypeOf(v), add)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// describeJSON calls add for each field of the JSON that a value of type t
// becomes.
func describeJSON(what, path string, t reflect.Type, add func(format string, args ...any)) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	byItself := reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]()) || reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]())
	switch t.Kind() {
	case reflect.Struct, reflect.Slice, reflect.Array, reflect.Map:
		if byItself || t == reflect.TypeFor[[]byte]() {
			break
		}
		if t.Kind() != reflect.Struct {
			describeJSON(what, path+"[]", t.Elem(), add)
			return
		}
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			switch {
			case f.Anonymous && name == "":
				describeJSON(what, path, f.Type, add)
			case f.IsExported() && name == "":
				describeJSON(what, path+"."+f.Name, f.Type, add)
			case f.IsExported() && name != "-":
				describeJSON(what, path+"."+name, f.Type, add)
			}
		}
		return
	}
	add("%s%s %s", what, path, jsonKind(t, byItself))
}

// jsonKind returns string, number, bool, or any if only the value tells.
func jsonKind(t reflect.Type, byItself bool) string {
	if byItself {
		b, err := json.Marshal(reflect.New(t).Interface())
		if err == nil && b[0] == '"' {
			return "string"
		}
		return "any"
	}
	switch t.Kind() {
	case reflect.String, reflect.Slice:
		return "string"
	case reflect.Bool:
		return "bool"
	case reflect.Interface:
		return "any"
	}
	return "number"
}
