package cli

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestCompletionOffersValues(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s := shell{t, servingAlone(t)}
		s.run(cmdline.ExitOK, "", "role add app")
		s.run(cmdline.ExitOK, "", "role add $HOME")
		guard(t, s.endpoint)
		for line, want := range map[string]string{
			"status -o ''":          "json table :4",
			"serve --role=w":        "witness :4",
			"policy set floor=3 jo": "join-expiry= join= :6",
			"policy set join=":      "join=approved join=open :4",
			"remove ''":             "a :4",
			"remove a ''":           ":4",
			"promote ''":            ":4",
			"snapshot save ''":      ":0",
			"user grant-role --user root:root ann ''": "app root :4",
			"user get --user root ''":                 ":4",
			"user get --endpoint 127.0.0.1:1 ''":      ":4",
		} {
			start := time.Now()
			s.want("", "__complete "+line, strings.ReplaceAll(want, " ", "\n")+"\n")
			if took := time.Since(start); took > completionTimeout {
				t.Errorf("%s took %v", line, took)
			}
		}
	})
}

// A flag whose help lists choices needs a row in flagValues, and each row must agree with the help.
func TestCompletionAgreesWithTheHelp(t *testing.T) {
	choices := regexp.MustCompile(`(^|: )[\w.]+((, [\w.-]+)*,? or [\w.:-]+|(, [\w.-]+){2,})($|[;,])`)
	var known []string
	eachCommand(rootCommand(new(cmdline.Process)), func(cmd *cobra.Command) {
		path := strings.TrimPrefix(cmd.CommandPath(), "muster ")
		known = append(known, path)
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			known = append(known, path+" --"+f.Name, "--"+f.Name)
			own := flagValues[path+" --"+f.Name]
			if cmp.Or(own, flagValues["--"+f.Name]) == "" && f.Value.Type() == "string" && choices.MatchString(f.Usage) {
				t.Errorf("flagValues lacks %s --%s: %s", path, f.Name, f.Usage)
			}
			for value := range strings.FieldsSeq(own) {
				if value[0] != '<' && f.Name != "tls-max-version" && !strings.Contains(f.Usage+cmd.Long, value) {
					t.Errorf("the help of %s --%s doesn't name %s", path, f.Name, value)
				}
			}
		})
	})
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(flagValues)), maps.Keys(argumentValues)) {
		if !slices.Contains(known, key) {
			t.Errorf("%q is no command or flag", key)
		}
	}
}
