package servecmd

import (
	"os"
	"runtime"
	"syscall"
)

// NameProcessEtcd names this process etcd, for scripts that look for it by name. args is the command line in muster's
// form, with serve and --etcd-flags. It may re-execute the program, so call it before doing anything else.
func NameProcessEtcd(args []string, env map[string]string) {
	if _, onlyChecks := cutCheck(args, env); onlyChecks || runtime.GOOS != "linux" {
		return
	}
	// pidof reads the first word of the command line, which only an exec can change. The member still works if the exec
	// or the write fails.
	flags := EtcdArgs(args)[1:]
	if self, err := os.Executable(); err == nil && ContainerName(os.Args[0]) != "etcd" && onlyFlags(flags) {
		_ = syscall.Exec(self, append([]string{"etcd"}, flags...), os.Environ())
	}
	_ = os.WriteFile("/proc/self/comm", []byte("etcd"), 0) // for pgrep, ps and killall
}
