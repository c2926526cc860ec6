// Package config sets flags from environment variables and from a configuration file.
package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

const prefix = "MUSTER_"

// ClientFlags are the flags of the client commands that can also be set in the
// environment.
var ClientFlags = []string{"endpoint", "cacert", "cert", "key", "user"}

// Variable returns the name of the environment variable for a flag.
func Variable(flag string) string {
	return prefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// flagName is the inverse of [Variable].
func flagName(variable string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(variable, prefix), "_", "-"))
}

// Environment returns the variables in environ, which is in the form of os.Environ.
// It removes the "\r" that ends values from files with Windows line endings.
func Environment(environ []string) map[string]string {
	env := map[string]string{}
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		env[name] = strings.TrimRight(value, "\r")
	}
	return env
}

// SetFromVariable sets a flag to the value of an environment variable, without marking it as changed.
func SetFromVariable(f *pflag.Flag, variable, value string) error {
	if err := f.Value.Set(oneLine(f, value)); err != nil {
		return fmt.Errorf("%s=%q: %w", variable, value, ValueError(err))
	}
	return nil
}

// Load fills in the flags not given on the command line, first from the environment and then from the --config file. If
// a source has errors, Load returns them all. An unknown variable is an error if it resembles a setting, and otherwise
// a warning, which the caller should log.
func Load(flags *pflag.FlagSet, env map[string]string) (warnings []string, err error) {
	warnings, err = checkVariables(flags, env)
	return warnings, errors.Join(err, LoadKnown(flags, env))
}

// LoadKnown is like [Load], but ignores unknown variables.
func LoadKnown(flags *pflag.FlagSet, env map[string]string) error {
	err := loadEnvironment(flags, env)
	if path := flags.Lookup("config").Value.String(); err == nil && path != "" {
		err = loadFile(flags, path)
	}
	return err
}

// EtcdNames is the key of an annotation of the flag --etcd-flags, which lists the names of etcd's settings.
const EtcdNames = "etcd-names"

// EtcdNamesHint tells the user where to find muster's names for etcd's settings.
const EtcdNamesHint = "`muster serve --etcd-flags --help` lists muster's own name for each setting"

// IsEtcdSetting reports whether name is a setting of etcd. It returns false unless flags are those of `muster serve`.
func IsEtcdSetting(flags *pflag.FlagSet, name string) bool {
	f := flags.Lookup("etcd-flags")
	return f != nil && slices.Contains(f.Annotations[EtcdNames], strings.TrimPrefix(name, "experimental-"))
}

// sourceAnnotation is the key of a flag's annotation that holds the result of [Source].
const sourceAnnotation = "source"

const variableSource = "the environment variable "

// Source returns where the value of a flag came from, for messages. Call it after [Load].
func Source(flags *pflag.FlagSet, name string) string {
	if source := flags.Lookup(name).Annotations[sourceAnnotation]; len(source) > 0 {
		return source[0]
	}
	return "the flag --" + name
}

// FromEnvironment reports whether [Load] has set a flag from its environment variable.
func FromEnvironment(flags *pflag.FlagSet, name string) bool {
	return Source(flags, name) == variableSource+Variable(name)
}

// nullAnnotation is the key of a flag's annotation that holds the result of [NullText].
const nullAnnotation = "null"

// NullText reports whether the configuration file has left a flag unset with a null, and returns that null as it is
// written, such as "~". Call it after [Load].
func NullText(flags *pflag.FlagSet, name string) (text string, ok bool) {
	texts, ok := flags.Lookup(name).Annotations[nullAnnotation]
	return strings.Join(texts, ""), ok
}

func loadEnvironment(flags *pflag.FlagSet, env map[string]string) error {
	var errs []error
	for _, variable := range slices.Sorted(maps.Keys(env)) {
		name := flagName(variable)
		f := flags.Lookup(name)
		if f == nil || Variable(name) != variable || f.Changed || env[variable] == "" {
			continue
		}
		_ = flags.SetAnnotation(name, sourceAnnotation, []string{variableSource + variable}) // the flag exists
		if err := flags.Set(name, oneLine(f, env[variable])); err != nil {
			errs = append(errs, fmt.Errorf("environment variable %s=%q: %w", variable, env[variable], ValueError(err)))
		}
	}
	return errors.Join(errs...)
}

func loadFile(flags *pflag.FlagSet, path string) error {
	top, err := ReadYAML(path, nil)
	if err != nil {
		return fmt.Errorf("configuration file: %w", err)
	}
	if top == nil {
		return nil
	}
	if top.Kind != yaml.MappingNode {
		return fmt.Errorf("configuration file %s: want lines of `flag: value`", path)
	}
	var known []string
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "config" && f.Name != "help" {
			known = append(known, f.Name)
		}
	})
	var errs []error
	for i := 0; i+1 < len(top.Content); i += 2 {
		key, node := top.Content[i], top.Content[i+1]
		if err := setKey(flags, known, key.Value, node); err != nil {
			errs = append(errs, fmt.Errorf("configuration file %s:%d: %w", path, key.Line, err))
		}
	}
	return errors.Join(errs...)
}

// setKey sets the flag for a key of the configuration file.
func setKey(flags *pflag.FlagSet, known []string, key string, node *yaml.Node) error {
	value, ok := Scalar(node)
	switch {
	case !slices.Contains(known, key):
		if IsEtcdSetting(flags, key) {
			return fmt.Errorf("unknown key %q, which is etcd's; for a configuration file of etcd, run "+
				"`muster serve --etcd-flags --config-file FILE`. %s", key, EtcdNamesHint)
		}
		if similar := Closest(key, known); similar != "" {
			return fmt.Errorf("unknown key %q; did you mean %q?", key, similar)
		}
		return fmt.Errorf("unknown key %q; the keys are the flags that `muster serve --help-all` lists", key)
	case !ok:
		return fmt.Errorf("%s: want a value or a list of values", key)
	case flags.Changed(key):
		return nil // the command line and the environment have priority
	case IsNull(node):
		return flags.SetAnnotation(key, nullAnnotation, []string{value})
	}
	_ = flags.SetAnnotation(key, sourceAnnotation, []string{"the key " + key + " of the configuration file"}) // the flag exists
	if flags.Lookup(key).Value.Type() == "bool" {
		value = NormalizeBool(value)
	}
	if err := flags.Set(key, oneLine(flags.Lookup(key), value)); err != nil {
		return fmt.Errorf("%s: %w", key, ValueError(err))
	}
	return nil
}

// oneLine replaces line endings by commas if the flag takes a list: pflag ignores all
// lines but the first.
func oneLine(f *pflag.Flag, value string) string {
	if f.Value.Type() != "stringSlice" {
		return value
	}
	return strings.Join(strings.FieldsFunc(value, func(r rune) bool { return r == '\n' || r == '\r' }), ",")
}

// Closest returns the candidate that a mistyped name probably means, or "".
func Closest(name string, candidates []string) string {
	best, limit := "", 3
	if len(name) < 5 {
		limit = 2
	}
	for _, c := range candidates {
		if d := levenshtein.ComputeDistance(name, c); d < limit {
			best, limit = c, d
		}
	}
	return best
}
