package servecmd

import (
	"os"
	"runtime"
	"syscall"
)

// NameProcessEtcd gives this process the name etcd, for scripts that look for one. args is its command line for muster,
// with serve and --etcd-flags. It may execute the program again, so call it before anything has been done.
func NameProcessEtcd(args []string, env map[string]string) {
	if _, onlyChecks := cutCheck(args, env); onlyChecks || runtime.GOOS != "linux" {
		return
	}
	// pidof reads the first word of the command line, which only an exec can change. After a failure of either step,
	// the member still works.
	flags := EtcdArgs(args)[1:]
	if self, err := os.Executable(); err == nil && ContainerName(os.Args[0]) != "etcd" && onlyFlags(flags) {
		_ = syscall.Exec(self, append([]string{"etcd"}, flags...), os.Environ())
	}
	_ = os.WriteFile("/proc/self/comm", []byte("etcd"), 0) // for pgrep, ps and killall
}
