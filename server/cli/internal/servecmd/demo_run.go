package servecmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
)

// This file and the other demo*.go files run a whole cluster in one process, to try muster out. Its members are
// ordinary servers. Commands on standard input stop, start and wipe them, and send them requests.

// readyTime is how long a demo with [demoOptions.ExitWhenReady] waits for its members to
// become ready.
const readyTime = time.Minute

// demoOptions configures [runDemo].
type demoOptions struct {
	Members       int
	Dir           string // for the data; by default a temporary directory
	ExitWhenReady bool   // end as soon as every member is ready
	Program       string // how to run muster, for hints
	In            io.Reader
	Out           io.Writer
	// Muster runs a command line of muster, and prints its result or its error to out.
	Muster func(ctx context.Context, out io.Writer, args []string)
}

// runDemo runs a demo cluster until stop receives a value or the user types "quit". If opt.Dir is empty, the data goes in a
// temporary directory that is deleted on return.
func runDemo(ctx context.Context, opt demoOptions, stop <-chan struct{}) (err error) {
	fate := "kept"
	if opt.Dir != "" {
		err = os.MkdirAll(opt.Dir, 0o750)
	} else {
		fate = "deleted at the end"
		if opt.Dir, err = os.MkdirTemp("", "muster-demo-"); err == nil {
			defer func() { err = errors.Join(err, os.RemoveAll(opt.Dir)) }()
		}
	}
	if err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	c, err := openCluster(opt.Dir, opt.Members)
	if err != nil {
		return err
	}
	c.muster = opt.Muster
	defer func() { err = errors.Join(err, c.close()) }()
	fmt.Fprintf(opt.Out, "muster demo: %d members in this process; data in %s (%s)\n", len(c.members), opt.Dir, fate)
	for _, m := range c.members {
		if err := c.start(ctx, m); err != nil {
			return err
		}
	}
	return c.watch(ctx, opt, stop)
}

// watch prints changes of the cluster and runs typed commands, until the demo ends.
func (c *demoCluster) watch(ctx context.Context, opt demoOptions, stop <-chan struct{}) error {
	var commands sync.WaitGroup
	defer commands.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var typed <-chan string
	var deadline <-chan time.Time
	if opt.ExitWhenReady {
		deadline = time.After(readyTime)
	} else {
		typed = lines(opt.In)
	}
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	ready, printed := false, ""
	var result chan string // not nil while a command runs; the next line waits, so that commands keep their order
	for start := time.Now(); ; {
		v := c.view()
		if s := v.summary(); s != printed {
			fmt.Fprintln(opt.Out, s)
			printed = s
		}
		if !ready && v.ready() {
			ready = true
			fmt.Fprintf(opt.Out, "every member was ready after %.1f s\n", time.Since(start).Seconds())
			if opt.ExitWhenReady {
				return nil
			}
			fmt.Fprint(opt.Out, c.hints(opt.Program))
		}
		next := typed
		if result != nil {
			next = nil
		}
		select {
		case <-tick.C:
		case text := <-result:
			fmt.Fprintln(opt.Out, text)
			result = nil
		case <-deadline:
			return fmt.Errorf("not every member was ready within %s", readyTime)
		case <-stop:
			if opt.ExitWhenReady {
				return errors.New("stopped before every member was ready")
			}
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case line, open := <-next:
			switch line {
			case "":
				if !open {
					typed = nil // the demo goes on without input, as in a container
				}
			case "quit", "exit":
				return nil
			case "help":
				fmt.Fprint(opt.Out, c.hints(opt.Program))
			case "status":
				v.table(opt.Out)
			default:
				done := make(chan string, 1)
				commands.Go(func() { done <- c.command(ctx, line) })
				result = done
			}
		}
	}
}

// hints returns suggestions of what to try next.
func (c *demoCluster) hints(program string) string {
	var clients []string
	for _, m := range c.members {
		clients = append(clients, m.Client)
	}
	first, last := c.members[0], c.members[len(clients)-1]
	return fmt.Sprintf(`Try next, in another terminal:
  etcdctl --endpoints=%s put a b
  %s get a --endpoint %s
  %[2]s status --endpoint %[4]s
In a browser: http://%[4]s/console
Here: type "put a b", "get a", "kill %[5]s", "wipe %[5]s", "start %[5]s", "why" or "status", then Enter. Ctrl-C ends the demo.
`, strings.Join(clients, ","), program, last.Client, first.Client, last.Name)
}

// lines returns a channel that delivers the reader's lines, without surrounding space. Its
// goroutine runs until the process ends, because reading from a terminal can't be
// interrupted.
func lines(in io.Reader) <-chan string {
	if in == nil {
		return nil
	}
	out := make(chan string)
	go func() {
		defer close(out)
		for s := bufio.NewScanner(in); s.Scan(); {
			out <- strings.TrimSpace(s.Text())
		}
	}()
	return out
}

// table prints one line for each member.
func (v view) table(out io.Writer) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "MEMBER\tSTATE\tCLIENTS\tTERM\tAPPLIED\tWAITS FOR")
	for _, l := range v {
		term, applied := "-", "-"
		if l.status != nil {
			term, applied = fmt.Sprint(l.status.Term), fmt.Sprint(l.status.Applied)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", l.name, l.state, l.client, term, applied, l.reason)
	}
	_ = w.Flush()
}

// summary returns one line about the cluster and its members.
func (v view) summary() string {
	text := "no cluster yet"
	var term uint64
	parts := make([]string, len(v))
	for i, l := range v {
		parts[i] = l.name + " " + l.state
		st := l.status
		if st == nil || st.ClusterID.IsZero() || st.Term < term {
			continue
		}
		term = st.Term // the member with the newest term knows the leader
		if leader, ok := st.Member(st.Leader); ok {
			text = fmt.Sprintf("cluster %s, led by %s in term %d", st.ClusterID, leader.Name, term)
		} else {
			text = fmt.Sprintf("cluster %s has no leader in term %d", st.ClusterID, term)
		}
	}
	return text + ": " + strings.Join(parts, ", ")
}

// ready reports whether every member runs, has a leader, and knows all others.
func (v view) ready() bool {
	for _, l := range v {
		if l.status == nil || l.status.Leader == 0 || len(l.status.Members) < len(v) {
			return false
		}
	}
	return true
}
