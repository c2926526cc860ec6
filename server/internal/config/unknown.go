package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// otherVariables lists the variables that are neither settings nor [ClientFlags]. MUSTER_HELP_ALL is written "help-all".
var otherVariables = []string{"check", "container", "help", "help-all"}

// linkVariable matches a NAME=value that Kubernetes or a Docker link sets for a service named muster or muster-something.
var linkVariable = regexp.MustCompile(`^\w+_(PORT(_\d+_\w+)?=|SERVICE_(HOST|PORT\w*)=|ENV_|NAME=/)`)

// safeguardGroups are the first words of the settings that protect the data.
var safeguardGroups = []string{"audit-", "auth-", "backup-", "cluster-token-", "peer-tls-", "tls-", "token-"}

// shortName is the length up to which a name may resemble a setting by chance, as "ports" resembles "cors".
const shortName = 5

// checkVariables returns an error for each unknown variable that seems to be meant as a setting, because ignoring it may
// leave a safeguard off. It only warns of the others, such as the MUSTER_VERSION of a user's script. No message has a
// value, which may be a secret.
func checkVariables(flags *pflag.FlagSet, env map[string]string) (warnings []string, err error) {
	var settings []string
	flags.VisitAll(func(f *pflag.Flag) { settings = append(settings, f.Name) })
	known := slices.Concat(settings, ClientFlags, otherVariables)
	var errs []error
	for _, variable := range slices.Sorted(maps.Keys(env)) {
		name := flagName(variable)
		if !strings.HasPrefix(variable, prefix) || env[variable] == "" || slices.Contains(known, name) && Variable(name) == variable ||
			linkVariable.MatchString(variable+"="+env[variable]) {
			continue
		}
		similar := settingWithWords(name, settings)
		if len(name) > shortName || slices.Contains(settings, name) {
			similar = cmp.Or(Closest(name, settings), similar)
		}
		switch {
		case !slices.Contains(settings, name) && IsEtcdSetting(flags, name):
			errs = append(errs, fmt.Errorf("unknown environment variable %s, which is named after a setting of etcd; %s", variable, EtcdNamesHint))
		case similar != "":
			errs = append(errs, fmt.Errorf("unknown environment variable %s; did you mean %s?", variable, Variable(similar)))
		case slices.ContainsFunc(safeguardGroups, func(group string) bool { return strings.HasPrefix(name+"-", group) }):
			errs = append(errs, fmt.Errorf("unknown environment variable %s; `muster serve --help-all` lists the settings", variable))
		default:
			warnings = append(warnings, fmt.Sprintf("environment variable %s is unknown and was ignored", variable))
		}
	}
	return warnings, errors.Join(errs...)
}

// settingWithWords returns the first setting that has all the words of name in a row. It returns "" if there is none,
// or if name is a single word.
func settingWithWords(name string, settings []string) string {
	for _, setting := range settings {
		if strings.Contains(name, "-") && strings.Contains("-"+setting+"-", "-"+name+"-") {
			return setting
		}
	}
	return ""
}
