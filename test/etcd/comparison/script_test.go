package comparison

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// debianPython is the interpreter that sees Debian's packages. Another may come first on the PATH.
const debianPython = "/usr/bin/python3"

func findPython() error { return exec.Command(debianPython, "-c", "import etcd3").Run() }

func startPython(r *trial) burster { return r.startScript(python, debianPython, "testdata/client.py") }

func findNode() error {
	if _, err := exec.LookPath("node"); err != nil {
		return err
	}
	_, err := os.Stat("testdata/node/node_modules/etcd3")
	return err
}

func startNode(r *trial) burster { return r.startScript(node, "node", "testdata/node/client.js") }

// startScript starts an application in another language, and waits until it holds its leases and locks.
//
// The script's arguments are the endpoints, the number of workers, the TTL of leases and the timeout of requests. A
// user and a password may follow. For each outcome it prints a line with the name of the activity, a tab, and the error
// if there is one. Each line of its input asks for a burst, as "puts size lists". It prints "done" after its start and
// after each burst.
func (r *trial) startScript(client, program, script string) burster {
	cmd := exec.CommandContext(r.ctx, program, script, strings.Join(r.endpoints, ","),
		fmt.Sprint(workers), fmt.Sprint(leaseTTL), fmt.Sprint(requestTimeout.Seconds()))
	if r.hasPasswords() {
		cmd.Args = append(cmd.Args, appUser, password)
	}
	log, err := os.Create(filepath.Join(r.t.TempDir(), client+".log"))
	r.must(err)
	defer log.Close()
	cmd.Stderr = log
	in, err := cmd.StdinPipe()
	r.must(err)
	out, err := cmd.StdoutPipe()
	r.must(err)
	r.must(cmd.Start())

	done := make(chan bool, 1)
	r.clients.Go(func() {
		defer close(done)
		defer cmd.Wait()
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if name, failure, ok := strings.Cut(lines.Text(), "\t"); ok {
				r.report(activity{client, name}, failure)
			} else if name == "done" {
				done <- true
			}
		}
	})
	await := func() {
		select {
		case running := <-done:
			if running {
				return
			}
		case <-time.After(2 * system.Patience):
		}
		text, _ := os.ReadFile(log.Name())
		r.t.Fatalf("%s has ended or hangs:\n%s", script, text)
	}
	await()
	return func(b burst) {
		fmt.Fprintln(in, b.puts, b.size, b.lists)
		await()
	}
}
