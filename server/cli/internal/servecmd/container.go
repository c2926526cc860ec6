package servecmd

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// This file and the other container*.go files let muster's container image replace the images of etcd and of Bitnami.
// They translate their command lines and environment variables, and find the member that runs in a container.

const (
	// home is the working directory and the volume of the image.
	home = "/var/lib/muster"
	// ContainerDataDir is the default data directory of `muster serve` in the image.
	ContainerDataDir = home + "/data"
)

// InContainer reports whether env shows that the process runs in muster's container image.
func InContainer(env map[string]string) bool { return env["MUSTER_CONTAINER"] == "true" }

// ContainerName returns the name of a program, without its directory and without ".exe".
func ContainerName(program string) string { return strings.TrimSuffix(filepath.Base(program), ".exe") }

// ContainerCommand translates a container's command line into muster arguments. The image has several symlinks to muster, and
// the program name selects the subcommand. If external is true, the result is another program's command line.
func ContainerCommand(program string, args []string, env map[string]string) (_ []string, external bool) {
	switch ContainerName(program) {
	case "etcd", "run.sh":
		if onlyFlags(args) {
			return slices.Concat([]string{"serve", "--etcd-flags"}, args), false
		}
	case "healthcheck.sh":
		return []string{"healthcheck"}, false
	case "entrypoint", "entrypoint.sh":
		switch {
		case len(args) == 1 && (args[0] == "--help" || args[0] == "-h"):
		case len(args) == 0 && selectsCluster(env) && len(etcdVariables(env)) == 0:
			return []string{"serve"}, false
		case onlyFlags(args):
			return ContainerCommand("etcd", args, env)
		case strings.Contains(args[0], "/") || slices.Contains([]string{"muster", "etcd", "etcdctl", "etcdutl", "sh", "bash"}, args[0]):
			return args, true
		}
	}
	return args, false
}

// onlyFlags reports whether args don't begin with a command.
func onlyFlags(args []string) bool { return len(args) == 0 || strings.HasPrefix(args[0], "-") }

// selectsCluster reports whether one of muster's environment variables specifies how to found or join a cluster.
func selectsCluster(env map[string]string) bool {
	return slices.ContainsFunc([]string{"config", "single", "seeds", "expect", "discover", "join-only"},
		func(flag string) bool { return env[config.Variable(flag)] != "" })
}

// etcdVariables returns the sorted names of the variables in env that configure etcd.
func etcdVariables(env map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(env)), func(name string) bool {
		known := isSetting(name) || isSetting(strings.TrimSuffix(name, "_FILE")) || strings.HasPrefix(name, cfgPrefix)
		return !known || env[name] == ""
	})
}

// isSetting reports whether an environment variable sets an etcd flag or a Bitnami authentication option.
func isSetting(variable string) bool {
	name, ok := strings.CutPrefix(variable, "ETCD_")
	return variable == allowNone || variable == rootPassword || variable == configFile ||
		ok && slices.Contains(etcdflags.Names(), flagOf(name))
}

// flagOf returns the flag that etcd's variable ETCD_name sets.
func flagOf(name string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(name, "EXPERIMENTAL_"), "_", "-"))
}

// isMounted reports whether a volume is mounted at dir.
func isMounted(dir string) bool {
	mounts, _ := os.ReadFile("/proc/self/mounts") // without the file, no mount is known
	for line := range strings.Lines(string(mounts)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[1] == dir {
			return true
		}
	}
	return false
}

// containerMember describes how the process of a member was started.
type containerMember struct {
	Args []string // the arguments that follow "serve"
	Env  map[string]string
	Dir  string // the working directory
}

// findMembers returns the members that have the same root directory as this process.
// It needs the /proc of Linux.
func findMembers() []containerMember {
	var members []containerMember
	name := readStrings("/proc/self/comm")[0]
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, proc := range processes {
		// Compare program names, because during an upgrade the member runs a different binary of the same name. Under
		// etcd's flags the process is named etcd, so compare the name of its binary too.
		binary, _ := os.Readlink(proc + "/exe") // after an error, the process has ended or is another user's
		sameName := readStrings(proc + "/comm")[0] == name || strings.HasPrefix(filepath.Base(binary), strings.TrimSpace(name))
		if !sameName && !fsys.SamePath(proc+"/exe", "/proc/self/exe") || !fsys.SamePath(proc+"/root", "/") {
			continue
		}
		line, env := readStrings(proc+"/cmdline"), config.Environment(readStrings(proc+"/environ"))
		if args, _ := ContainerCommand(line[0], line[1:], env); len(args) > 0 && args[0] == "serve" {
			if _, onlyChecks := cutCheck(args, env); !onlyChecks {
				members = append(members, containerMember{Args: args[1:], Env: env, Dir: proc + "/cwd"})
			}
		}
	}
	return members
}

// readStrings returns the NUL-terminated strings in a file. It returns one empty string if
// the file can't be read.
func readStrings(file string) []string {
	b, _ := os.ReadFile(file)
	return strings.Split(strings.TrimSuffix(string(b), "\x00"), "\x00")
}
