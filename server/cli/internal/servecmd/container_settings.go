package servecmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

const configFile = "ETCD_CONFIG_FILE"

// The variables and paths of Bitnami's image.
const (
	allowNone     = "ALLOW_NONE_AUTHENTICATION"
	rootPassword  = "ETCD_ROOT_PASSWORD"
	cfgPrefix     = "ETCD_CFG_"
	bitnamiVolume = "/bitnami/etcd"
	bitnamiData   = bitnamiVolume + "/data"
	bitnamiConf   = "/opt/bitnami/etcd/conf"
)

// containerSettings is a container's environment, translated into etcd's settings by [etcdSettings].
type containerSettings struct {
	Env          map[string]string // the environment, with etcd's variables in place of Bitnami's
	RootPassword string
	Bitnami      bool     // the rules and defaults of Bitnami's image apply
	WorkDir      string   // the working directory in which the settings apply
	Notes        []string // for the log

	mounted func(dir string) bool
	cfg     map[string]string // the values of ETCD_CFG_..., by the name of the flag
}

// etcdSettings translates Bitnami's environment variables to etcd's, and applies the defaults of the container image
// that muster replaces. It changes nothing outside muster's image. The mounted callback reports whether a directory is
// a volume.
func etcdSettings(env map[string]string, mounted func(dir string) bool) (*containerSettings, error) {
	s := &containerSettings{Env: maps.Clone(env), mounted: mounted, cfg: map[string]string{}}
	if !InContainer(env) {
		return s, nil
	}
	s.WorkDir, _ = os.Getwd() // after an error, relative paths still work
	if err := errors.Join(s.readFiles(), s.renameCfg()); err != nil {
		return nil, err
	}
	_, hasPassword := s.Env[rootPassword]
	s.RootPassword = s.take(rootPassword)
	if _, hasAllowNone := s.Env[allowNone]; hasAllowNone || hasPassword || s.inVolume(bitnamiData) {
		if err := s.checkBitnami(); err != nil {
			return nil, err
		}
		s.Bitnami = true
		s.bitnamiDefaults()
	}
	return s, nil
}

// Parse calls [etcdflags.Parse] with s.Env. As in Bitnami's image, the ETCD_CFG_... variables are merged into the
// configuration file's settings. Parse may append to s.Notes.
func (s *containerSettings) Parse(args []string, serve *pflag.FlagSet) (*etcdflags.Result, error) {
	return etcdflags.Parse(args, s.Env, serve, s.mergeInto)
}

func (s *containerSettings) note(format string, args ...any) {
	s.Notes = append(s.Notes, fmt.Sprintf(format, args...))
}

// take removes a variable and returns its value.
func (s *containerSettings) take(variable string) string {
	value := s.Env[variable]
	delete(s.Env, variable)
	return value
}

// readFiles resolves environment variables of the form NAME_FILE: it sets NAME to the contents of the named file.
func (s *containerSettings) readFiles() error {
	for _, variable := range etcdVariables(s.Env) {
		name, ok := strings.CutSuffix(variable, "_FILE")
		if !ok || !isSetting(name) {
			continue
		}
		file := s.take(variable)
		b, err := textfile.Read(file, textfile.MaxSettings)
		if err != nil {
			return fmt.Errorf("%s: %w", variable, err)
		}
		if s.Env[name] = strings.TrimRight(string(b), "\r\n"); s.Env[name] == "" {
			return fmt.Errorf("%s: %s is empty", variable, file)
		}
	}
	return nil
}

// cfgNames has the settings whose key in the configuration file differs from their flag.
var cfgNames = map[string]string{
	"ALLOWED_HOSTNAME":      "CLIENT_CERT_ALLOWED_HOSTNAME",
	"PEER_ALLOWED_HOSTNAME": "PEER_CERT_ALLOWED_HOSTNAME",
	"PEER_ALLOWED_CN":       "PEER_CERT_ALLOWED_CN",
}

// renameCfg replaces each variable ETCD_CFG_NAME by ETCD_NAME, and records it in s.cfg.
func (s *containerSettings) renameCfg() error {
	for _, variable := range etcdVariables(s.Env) {
		name, ok := strings.CutPrefix(variable, cfgPrefix)
		if !ok {
			continue
		}
		if name != "CLIENT_CERT_AUTH" { // Bitnami's CLIENT_ names a section of the configuration file
			name = strings.TrimPrefix(name, "CLIENT_")
		}
		name = cmp.Or(cfgNames[name], name)
		if !isSetting("ETCD_" + name) {
			return fmt.Errorf("%s is not a setting of etcd; `etcd --help` lists the settings", variable)
		}
		s.cfg[flagOf(name)] = s.Env[variable]
		s.Env["ETCD_"+name] = s.take(variable)
	}
	return nil
}

// checkBitnami rejects settings that are invalid for Bitnami's etcd image. It also rejects the image's snapshot restore
// settings, which muster doesn't support.
func (s *containerSettings) checkBitnami() error {
	if s.RootPassword == "" && !isYes(s.Env[allowNone]) {
		return fmt.Errorf("%s is empty or not set: set it, or set %s=yes to let clients connect without a password",
			rootPassword, allowNone)
	}
	for _, variable := range []string{"ETCD_START_FROM_SNAPSHOT", "ETCD_DISASTER_RECOVERY"} {
		if isYes(s.take(variable)) {
			return fmt.Errorf("%s is not supported: unset it, and restore snapshots with `muster restore FILE --data-dir %s`",
				variable, bitnamiData)
		}
	}
	return nil
}

// bitnamiDefaults sets the variables whose defaults differ between Bitnami's image and etcd.
func (s *containerSettings) bitnamiDefaults() {
	setDefault := func(variable, value string) { s.Env[variable] = cmp.Or(s.Env[variable], value) }
	for _, file := range []string{bitnamiConf + "/etcd.yaml", bitnamiConf + "/etcd.conf.yml"} {
		if _, err := os.Lstat(file); !errors.Is(err, os.ErrNotExist) {
			setDefault(configFile, file)
		}
	}
	if s.Env[configFile] != "" {
		return // the file replaces etcd's variables
	}
	if dir := s.bitnamiDataDir(s.take("ETCD_DATA_DIR")); dir != "" {
		s.Env["ETCD_DATA_DIR"] = dir
	}
	if s.Env["ETCD_LISTEN_CLIENT_URLS"] != "" {
		return
	}
	s.Env["ETCD_LISTEN_CLIENT_URLS"] = "http://0.0.0.0:2379"
	if s.Env["ETCD_INITIAL_CLUSTER"] == "" { // other members could not reach this address
		setDefault("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379")
	}
	if s.Env["ETCD_CERT_FILE"] != "" || isYes(s.Env["ETCD_AUTO_TLS"]) {
		s.note("the default of ETCD_LISTEN_CLIENT_URLS does not use TLS; set it to https://0.0.0.0:2379")
	}
}

// isYes reports whether Bitnami's scripts treat value as true.
func isYes(value string) bool {
	return slices.Contains([]string{"1", "yes", "true"}, strings.ToLower(value))
}
