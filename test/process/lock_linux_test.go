package process

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// The script starts a child and a daemon in another session, which both ignore SIGTERM. It records their process IDs
// and its own, prints its parent's, and exits with 7 once the file $0.exit exists.
const stubbornWork = `
(trap '' TERM; exec sleep 600) & echo $! >>$0
(trap '' TERM; setsid sleep 600 & echo $! >>$0)
echo $$ >>$0; echo guard $PPID held
until [ -e $0.exit ]; do sleep 0.1; done; exit 7`

// All processes of a holder end before the next holder gets the lock, whether the holder exits, is killed or freezes.
func TestWorkEndsBeforeTheNextHolderOfItsLockBegins(t *testing.T) {
	t.Parallel()
	m := startSingle(t, "a")
	ready(t, m)
	for _, tt := range []struct {
		name   string
		signal syscall.Signal // 0: the script exits
		guard  bool           // the signal goes to the guard
		code   int
	}{
		{"exit", 0, false, 7},
		{"terminated", syscall.SIGTERM, false, 128 + int(syscall.SIGTERM)},
		{"killed", syscall.SIGKILL, false, -1},
		{"frozen", syscall.SIGSTOP, false, 4},
		{"guard-killed", syscall.SIGKILL, true, 128 + int(syscall.SIGKILL)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			pids := filepath.Join(t.TempDir(), "pids")
			holder := background(t, m.Client, "lock", tt.name, "--ttl", "8", "--", "sh", "-c", stubbornWork, pids)
			awaitOutput(t, holder, "held")
			next := background(t, m.Client, "lock", tt.name, "--", "sh", "-c",
				`for p in $(cat $0); do grep -s '^State:.[^Z]' /proc/$p/status || echo gone; done`, pids)
			switch guard, err := strconv.Atoi(strings.Fields(holder.Output())[1]); {
			case err != nil:
				t.Fatal(err)
			case tt.guard:
				syscall.Kill(guard, tt.signal)
			case tt.signal != 0:
				holder.Signal(tt.signal)
			default:
				os.WriteFile(pids+".exit", nil, 0o600)
			}
			if code := awaitExit(t, next); code != 0 || next.Output() != "gone\ngone\ngone\n" {
				t.Errorf("the next holder has exited with %d, and has seen:\n%s", code, next.Output())
			}
			if tt.signal == syscall.SIGSTOP {
				holder.Signal(syscall.SIGCONT)
			}
			if code := awaitExit(t, holder); code != tt.code {
				t.Errorf("the holder has exited with %d, want %d", code, tt.code)
			}
		})
	}
}
