package process

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	poll "github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A program with package typed serves beside the same program with a released library, and can go back to it.
func TestTypedRollingUpgrade(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	current := buildProgram(t, ".", "typedmember")
	released := buildProgram(t, releasedSource(t), "typedmember")
	members := testproc.Founders(t, 3, testproc.Config{}).Members
	run := func(binary string, indexes ...int) {
		for _, i := range indexes {
			m := members[i]
			m.Kill()
			m.Program = binary
			if err := m.Run(m.Dir, m.Client, m.Peer, testproc.Seeds(members)); err != nil {
				t.Fatal(err)
			}
		}
	}
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	get := func(i int, path, want string) {
		t.Helper()
		poll.NoError(t, path, func() error {
			resp, err := client.Get(members[i].ClientURL() + path)
			if err != nil {
				return errors.Join(err, members[i].Alive())
			}
			defer resp.Body.Close()
			if got, _ := io.ReadAll(resp.Body); !strings.Contains(string(got), want) {
				return fmt.Errorf("got %s, want %s", got, want)
			}
			return nil
		})
	}
	count := 0
	useAll := func() {
		for i := range members {
			count++
			get(i, fmt.Sprint("/a?", count), fmt.Sprint([]int{count}))
			get(i, fmt.Sprint("/bad?bad", count), "bad word")
			earlier := max(1, count-3) // its outcome is in a snapshot
			get(i, fmt.Sprint("/a?", earlier), fmt.Sprint([]int{earlier}))
			get(i, fmt.Sprint("/bad?bad", earlier), "bad word")
			get(i, "/backup", "<nil>")
		}
	}

	run(released, 0, 1, 2)
	useAll()
	run(current, 0)
	useAll()
	run(current, 1, 2)
	useAll()
	run(released, 2)
	useAll()

	get(0, "/raw?raw", "[1]")
	get(0, "/backup", "<nil>")
	run(released, 0, 1)
	useAll()
}
