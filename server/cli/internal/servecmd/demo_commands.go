package servecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const commandList = "put KEY VALUE, get KEY, why [NAME], status, kill NAME, stop NAME, wipe NAME, start NAME and quit"

// command executes a line that the user typed, and returns the text to print.
func (c *demoCluster) command(ctx context.Context, line string) string {
	action, rest := cutWord(line)
	key, value := cutWord(rest)
	state := map[string]string{"start": "started", "stop": "stopped", "kill": "killed", "wipe": "wiped"}[action]
	switch {
	case action == "put" && value != "":
		return c.request(ctx, c.best(), action, key, value)
	case action == "get" && key != "" && value == "":
		return c.request(ctx, c.best(), action, key)
	case action == "why" && rest == "":
		return c.request(ctx, c.best(), action)
	case state == "" && action != "why", rest == "":
		return fmt.Sprintf("unknown command %q; the commands are %s", line, commandList)
	}
	i := slices.IndexFunc(c.members, func(m *member) bool { return m.Name == rest })
	if i < 0 {
		return fmt.Sprintf("there is no member %q", rest)
	}
	m := c.members[i]
	var err error
	switch action {
	case "why":
		if c.view()[i].status == nil {
			return m.Name + " is not running"
		}
		return c.request(ctx, m, action)
	case "start":
		err = c.start(ctx, m)
	case "wipe":
		if err = c.wipe(m); err == nil {
			return fmt.Sprintf(`%s was wiped; "start %[1]s" starts it with an empty disk`, m.Name)
		}
	default:
		srv := m.detach(state)
		if srv == nil {
			return m.Name + " is not running"
		}
		if action == "kill" {
			err = srv.Close()
		} else {
			ctx, cancel := context.WithTimeout(ctx, demoStopTime)
			defer cancel()
			err = srv.Stop(ctx)
		}
	}
	if err != nil {
		return err.Error()
	}
	return m.Name + " was " + state
}

// cutWord returns the first word of a line, and the rest without surrounding space.
func cutWord(line string) (word, rest string) {
	word, rest, _ = strings.Cut(line, " ")
	return word, strings.TrimSpace(rest)
}

// best returns a running member to send a request to, and prefers one that has joined the cluster and has a leader. It
// returns nil if no member is running.
func (c *demoCluster) best() (best *member) {
	highest := 0
	for i, l := range c.view() {
		rank := 0
		switch st := l.status; {
		case st == nil:
		case st.ClusterID.IsZero():
			rank = 1
		case st.Leader == 0:
			rank = 2
		case st.Leader != st.Self.ID:
			rank = 3
		default:
			rank = 4
		}
		if rank > highest {
			best, highest = c.members[i], rank
		}
	}
	return best
}

// request runs a command of muster against m, which may be nil, and returns its output.
func (c *demoCluster) request(ctx context.Context, m *member, command string, args ...string) string {
	if m == nil {
		return "no member is running"
	}
	var out strings.Builder
	c.muster(ctx, &out, append([]string{command, "--endpoint", m.Client, "--"}, args...))
	return strings.TrimSuffix(out.String(), "\n")
}

// wipe kills a member if it runs, and deletes its data directory.
func (c *demoCluster) wipe(m *member) (err error) {
	if srv := m.detach("killed"); srv != nil {
		err = srv.Close()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state, m.wiped = "wiped", true
	return errors.Join(err, os.RemoveAll(filepath.Join(c.dir, m.Name)))
}
